//! How browsers and other caches may keep a page: no longer, and for no more visitors, than each of its fragments.

use starling_proto::{FieldList, cache::fields};

/// The strictest terms among the fragments so far.
#[derive(Clone, Default)]
pub struct Lifetime {
    /// The page may differ for the next visitor.
    pub is_personal: bool,
    pub is_private: bool,
    pub is_no_store: bool,
    /// The seconds that are left for browsers, and for shared caches.
    left_s: Option<(u64, u64)>,
    vary: Vec<String>,
}

impl Lifetime {
    /// The terms of a page whose fragments are not all known.
    pub fn unknown() -> Self {
        Self { is_personal: true, is_no_store: true, ..Self::default() }
    }

    /// Adds a fragment's response. `ttl_s` is how long it stays fresh in this cache.
    pub fn include(&mut self, fragment: &FieldList, ttl_s: Option<i64>) {
        let age = fragment.get("age").and_then(fields::delta_seconds).unwrap_or(0);
        let ttl_s = ttl_s.map_or(u64::MAX, |ttl_s| ttl_s.try_into().unwrap_or(0));
        let (mut max_age, mut shared_max_age, mut is_no_cache) = (None, None, false);
        for Directive { name, seconds, .. } in directives(fragment) {
            let left_s = seconds.map(|seconds| seconds.saturating_sub(age));
            match &name[..] {
                b"private" => self.is_private = true,
                b"no-store" => self.is_no_store = true,
                b"no-cache" => is_no_cache = true,
                b"max-age" => max_age = left_s,
                b"s-maxage" => shared_max_age = left_s,
                _ => {}
            }
        }
        let shared = if is_no_cache { 0 } else { ttl_s.min(shared_max_age.or(max_age).unwrap_or(ttl_s)) };
        let browser = shared.min(max_age.unwrap_or(shared));
        self.left_s =
            Some(self.left_s.map_or((browser, shared), |left| (left.0.min(browser), left.1.min(shared))));
        for name in fragment.all("vary").flat_map(fields::list) {
            let is_known = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
            if !is_known("accept-encoding") && !self.vary.iter().any(|known| is_known(known)) {
                self.vary.push(String::from_utf8_lossy(name).into_owned());
            }
        }
    }

    /// Edits the head of the page, whose own terms apply as well.
    pub fn limit(&self, page: &mut FieldList) {
        let is_private = self.is_personal || self.is_private;
        if self.left_s.is_none() && !is_private && !self.is_no_store {
            return;
        }
        let age = page.get("age").and_then(fields::delta_seconds).unwrap_or(0);
        let (browser, shared) = self.left_s.unwrap_or_default();
        let mut control: Vec<Vec<u8>> = Vec::new();
        let mut add = |directive: &[u8]| {
            if !control.iter().any(|known| known == directive) {
                control.push(directive.to_vec());
            }
        };
        for Directive { text, name, seconds } in directives(page) {
            let capped = |left_s: u64| seconds.unwrap_or(0).min(age.saturating_add(left_s));
            match &name[..] {
                b"immutable" | b"stale-while-revalidate" | b"stale-if-error" => {}
                b"public" | b"max-age" | b"s-maxage" if is_private || self.is_no_store => {}
                b"max-age" => add(format!("max-age={}", capped(browser)).as_bytes()),
                b"s-maxage" => add(format!("s-maxage={}", capped(shared)).as_bytes()),
                _ => add(text),
            }
        }
        if is_private {
            add(b"private");
        }
        if self.is_no_store {
            add(b"no-store");
        } else if is_private || control.is_empty() {
            control.extend(Some(b"no-cache".to_vec()).filter(|new| !control.contains(new)));
        }
        page.set("cache-control", control.join(&b", "[..]));
        page.remove("expires");
        page.remove("cdn-cache-control");
        self.vary.iter().for_each(|name| vary_by(page, name));
    }
}

/// Adds a name to `Vary`, unless it is there.
pub fn vary_by(fields: &mut FieldList, name: &str) {
    if !fields.all("vary").flat_map(fields::list).any(|known| known.eq_ignore_ascii_case(name.as_bytes())) {
        fields.add_member("vary", name.as_bytes());
    }
}

struct Directive<'a> {
    text: &'a [u8],
    /// In lower case.
    name: Vec<u8>,
    seconds: Option<u64>,
}

fn directives(head: &FieldList) -> impl Iterator<Item = Directive<'_>> {
    head.all("cache-control").flat_map(fields::list).map(|text| {
        let mut parts = text.splitn(2, |byte| *byte == b'=');
        let name = parts.next().unwrap_or_default().to_ascii_lowercase();
        Directive { text, name, seconds: parts.next().map(|value| fields::delta_seconds(value).unwrap_or(0)) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_the_strictest_terms_of_its_fragments() {
        for (page, fragments, expected) in [
            ("public, max-age=600, immutable", &["max-age=90", "max-age=40"][..], "public, max-age=35"),
            ("max-age=20", &["max-age=90"], "max-age=20"),
            ("max-age=600, s-maxage=600", &["max-age=10, S-Maxage=70"], "max-age=5, s-maxage=65"),
            ("max-age=600", &["public"], "max-age=105"),
            ("max-age=600", &["no-cache, max-age=90"], "max-age=5"),
            (
                "public, max-age=600, no-transform",
                &["private, max-age=90"],
                "no-transform, private, no-cache",
            ),
            ("public, max-age=600", &["no-store"], "no-store"),
            ("", &["max-age=90"], "no-cache"),
            ("max-age=600, immutable", &[], "max-age=600, immutable"),
        ] {
            let mut lifetime = Lifetime::default();
            for control in fragments {
                lifetime
                    .include(&FieldList::from_iter([("cache-control", *control), ("age", "10")]), Some(100));
            }
            let mut head = FieldList::from_iter([("cache-control", page), ("age", "5")]);
            lifetime.limit(&mut head);
            assert_eq!(head.get("cache-control").map(String::from_utf8_lossy).unwrap(), expected);
        }
    }
}
