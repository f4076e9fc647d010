//! The keys of `[services.key]`.

use http::HeaderName;

use crate::settings::Section;

crate::settings! {
    /// The cache key consists of service, scheme, host, path and query. These rules change it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct KeyRules {
        query: QueryRule = flatten().convert(QueryKeys::build),
        /// Query parameters are sorted by name in the key, and also for the origin if the node expects to
        /// store the response. Members of one array, such as `a[y]` and `a[x]`, keep their order.
        sort_query: bool = boolean().default(false),
        /// The values of these request fields are part of the key.
        headers: Vec<HeaderName> = header_name().list(),
        /// The values of these cookies are part of the key.
        cookies: Vec<String> = text().list(),
    }

    /// The written form of a [`QueryRule`].
    #[derive(Debug)]
    struct QueryKeys {
        /// With `"none"`, the query is not part of the key.
        query: bool = choice(&[("all", true), ("none", false)]).default("all"),
        /// Only these parameters are part of the key. A trailing `*` is a wildcard.
        query_allow: Option<Vec<String>> = text().list().convert(|names, _| Some(names)),
        /// All parameters except these are part of the key. A trailing `*` is a wildcard.
        query_deny: Option<Vec<String>> = text().list().convert(|names, _| Some(names)),
    }
}

/// Which query parameters are part of the key. A name that ends in `*` stands for all that start so.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QueryRule {
    #[default]
    All,
    /// None: the query is ignored.
    None,
    /// Only these.
    Allow(Vec<String>),
    /// All but these.
    Deny(Vec<String>),
}

impl QueryKeys {
    fn build(self, section: &Section<'_>) -> QueryRule {
        let is_both = self.query_allow.is_some() && self.query_deny.is_some();
        section.ensure(!is_both, "query_deny", "`query_allow` is set too: set only one of them");
        let (key, rule) = match (self.query_allow, self.query_deny) {
            (Some(names), _) => ("query_allow", QueryRule::Allow(names)),
            (_, Some(names)) => ("query_deny", QueryRule::Deny(names)),
            _ => return if self.query { QueryRule::All } else { QueryRule::None },
        };
        section.ensure(self.query, key, "`query = \"none\"` is set too, which leaves nothing to choose from");
        rule
    }
}
