//! Hosts with a wildcard, as in the `hosts` of a service and the names of a certificate.

/// `example.org`, `*.example.org` or `*`. It compares bytes, so pattern and host must be in lower case.
#[derive(Clone, Copy, Debug)]
pub struct HostPattern<'a>(pub &'a str);

impl HostPattern<'_> {
    /// Whether the host is this one, or lies below the wildcard at any depth. `*` matches every host.
    pub fn matches(self, host: &str) -> bool {
        match self.0.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => self.0 == host,
        }
    }

    /// Whether the pattern matches a host as a site's own. A service with `*` serves every host, but owns none.
    pub fn names(self, host: &str) -> bool {
        if self.0 == "*" { host == "*" } else { self.matches(host) }
    }

    /// Whether a certificate with this name is for the host. Its wildcard stands for one label (RFC 9525 section 6.3).
    pub fn certifies(self, host: &str) -> bool {
        match self.0.strip_prefix("*.") {
            Some(suffix) => host.split_once('.').is_some_and(|(_, parent)| parent == suffix),
            None => self.0 == host,
        }
    }

    /// The one wildcard that [certifies](Self::certifies) a host.
    pub fn wildcard_over(host: &str) -> Option<String> {
        host.split_once('.').map(|(_, parent)| format!("*.{parent}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_reaches_further_in_a_service_than_in_a_certificate() {
        for (pattern, host, expected) in [
            ("a.test", "a.test", [true, true, true]),
            ("a.test", "www.a.test", [false, false, false]),
            ("*.a.test", "www.a.test", [true, true, true]),
            ("*.a.test", "x.www.a.test", [true, true, false]),
            ("*.a.test", "a.test", [false, false, false]),
            ("*.a.test", "nota.test", [false, false, false]),
            ("*", "a.test", [true, false, false]),
        ] {
            let pattern = HostPattern(pattern);
            let found = [pattern.matches(host), pattern.names(host), pattern.certifies(host)];
            assert_eq!(found, expected, "{pattern:?} {host}");
        }
    }

    #[test]
    fn the_wildcard_over_a_host_replaces_its_first_label() {
        assert_eq!(HostPattern::wildcard_over("x.www.a.test").as_deref(), Some("*.www.a.test"));
        assert_eq!(HostPattern::wildcard_over("localhost"), None);
    }
}
