//! A host with an optional port (RFC 3986 section 3.2), as in `Host`, `:authority`, URLs and peer addresses.

use core::net::{IpAddr, Ipv6Addr};

/// The longest name that DNS can carry.
const HOST_BYTES_MAX: usize = 255;

/// A borrowed `host[:port]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Authority<'a> {
    /// The whole authority, without the colon of an empty port.
    text: &'a str,
    host: &'a str,
}

impl<'a> Authority<'a> {
    /// Validates untrusted input.
    ///
    /// This is stricter than the RFC. It rejects userinfo, percent-encoding and sub-delimiters, because parsers
    /// disagree about the host in `a@b`, `a%2eb` and `a,b`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let authority = Self::split(text);
        let Self { text, host } = authority;
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
        let is_valid_host = match host.starts_with('[') {
            true => authority.unbracketed_host().parse::<Ipv6Addr>().is_ok(),
            false => (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_name),
        };
        let is_valid_port = text.len() == host.len() || matches!(authority.port(), Some(1..));
        (is_valid_host && is_valid_port).then_some(authority)
    }

    /// Separates host and port without validating either.
    #[inline]
    pub fn split(text: &'a str) -> Self {
        match text.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':') {
            Some(host) if !host.ends_with(':') => Self { text: text.strip_suffix(':').unwrap_or(text), host },
            _ => Self { text, host: text },
        }
    }

    /// The host as it was written. An IPv6 address keeps its brackets.
    #[inline]
    pub fn host(self) -> &'a str {
        self.host
    }

    /// The host without a trailing dot, which is how services are matched.
    #[inline]
    pub fn name(self) -> &'a str {
        self.host.strip_suffix('.').unwrap_or(self.host)
    }

    /// The host in the form that resolvers and TLS expect.
    pub fn unbracketed_host(self) -> &'a str {
        self.host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(self.host)
    }

    /// The host, if it is an IP address.
    pub fn ip(self) -> Option<IpAddr> {
        self.unbracketed_host().parse().ok()
    }

    pub fn port(self) -> Option<u16> {
        self.port_suffix().strip_prefix(':')?.parse().ok()
    }

    /// The port as it was written, with its colon. It is empty if there is no port.
    pub fn port_suffix(self) -> &'a str {
        &self.text[self.host.len()..]
    }

    /// Drops port 80 or 443. URLs in keys and purges have no scheme, so both count as the default.
    pub fn without_default_port(self) -> Self {
        match self.port_suffix() {
            ":80" | ":443" => Self { text: self.host, ..self },
            _ => self,
        }
    }

    pub fn as_str(self) -> &'a str {
        self.text
    }

    pub fn to_lowercase(self) -> String {
        self.text.to_ascii_lowercase()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address_with_a_port() {
        for (sent, kept) in [
            ("Example.ORG", "example.org"),
            ("a_b.example:8080", "a_b.example:8080"),
            ("example.org:", "example.org"),
            ("127.0.0.1:80", "127.0.0.1:80"),
            ("[::1]", "[::1]"),
            ("[2001:DB8::1]:443", "[2001:db8::1]:443"),
        ] {
            assert_eq!(Authority::parse(sent).unwrap().to_lowercase(), kept, "{sent}");
        }
    }

    #[test]
    fn an_ambiguous_authority_is_refused() {
        for sent in [
            "",
            ":80",
            "a b",
            "user@host",
            "a,b",
            "a%2eb",
            "a/b",
            "a\\b",
            "a#b",
            "a?b",
            "host:0",
            "host:65536",
            "host:+80",
            "host:8o",
            "host:80:80",
            "[::1",
            "[::1]x",
            "[::g]",
            "[fe80::1%25eth0]",
            "[v1.a]",
            "::1",
            "h\u{f6}st",
            "a;b",
            "a=b",
            "a\tb",
        ] {
            assert_eq!(Authority::parse(sent), None, "{sent}");
        }
    }

    #[test]
    fn the_port_is_not_the_host() {
        for (text, host, port) in [
            ("a:80", "a", Some(80)),
            ("a1", "a1", None),
            ("a:", "a", None),
            ("[::1]:8443", "[::1]", Some(8443)),
            ("[2001:db8::443]", "[2001:db8::443]", None),
            ("::1", "::1", None),
        ] {
            let authority = Authority::split(text);
            assert_eq!((authority.host(), authority.port()), (host, port), "{text}");
        }
    }
}
