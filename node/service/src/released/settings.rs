//! The released settings of services, routes and rules.

use std::sync::Arc;

use http::{HeaderName, HeaderValue, StatusCode, Uri};
use ipnet::IpNet;
use starling_bucket::BucketSettings;
use starling_firewall::Mode;
use starling_origin::released::PoolSettings;
use starling_proto::{
    cache::{Policy, key::KeyRules, policy::TtlOverride},
    purge::Region,
    settings::{
        Field,
        released::{each, each_shared, optional, shared},
    },
};
use starling_rules::{
    Condition, Expression, language::wildcard::Wildcard, signature::Signatures, template::Template,
};

use crate::{
    content::{
        dictionaries::VersionedPath,
        recipe,
        replace::Replacement,
        settings::{HtmlSettings, ImageSettings},
    },
    error_page::ErrorPage,
    routes::{self, Matcher, Redirect},
    rules::{self, Bandwidth, BasicAuth, Challenge, Edit, Limit, Source},
    settings::{self, BypassRule, CompressionSettings, Freshness, HeaderEdit},
    sharing::Sharing,
    staging::{self, StagedChange},
};

starling_proto::released_settings! {
    /// A service maps hosts to origins and holds the rules between them.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ServiceSettings for settings::ServiceSettings, marks tags {
        name: String,
        hosts: Vec<String>,
        pool: PoolSettings = Into::into,
        bucket: Option<BucketSettings>,
        key: KeyRules,
        policy: Policy,
        bypass: Vec<BypassRule>,
        request_headers: Vec<HeaderEdit>,
        response_headers: Vec<HeaderEdit>,
        compression: CompressionSettings,
        images: Option<ImageSettings>,
        html: Option<HtmlSettings>,
        rum: Option<starling_rum::Settings>,
        server_timing: Option<bool>,
        steering: Option<Arc<starling_steering::Settings>>,
        prefetch: bool,
        esi: Option<bool>,
        dictionaries: Vec<VersionedPath>,
        routes: Vec<Route> = each,
        rules: Arc<[Arc<Rule>]> = each_shared,
        preset: Option<&'static str>,
        waf: Option<Arc<starling_firewall::Settings>>,
        error_pages: Vec<ErrorPage>,
        maintenance: bool,
        maintenance_allow: Vec<IpNet>,
        device_classes: bool,
        https_only: bool,
        hsts: Option<HeaderValue>,
        freshness: Freshness,
        shield_region: Option<Region>,
        purge_from: Vec<IpNet>,
        purge_ids: Vec<String>,
        debug: bool,
        is_given: bool,
        redirect: Option<Redirect>,
        preset_rules: Arc<[Arc<Rule>]> = each_shared,
        origin_edits: Vec<Edit>,
        tags: Vec<String>,
        shown: Option<Arc<str>>,
        staged: Option<Staged> = optional,
    }

    /// A route changes the settings of a service for some requests.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Route for routes::Route, marks matcher.path_endings {
        matcher: Matcher,
        pool: Option<PoolSettings> = optional,
        bypass: bool,
        ttl_ms: Option<u64>,
        ignore_no_cache: bool,
        redirect: Option<Redirect>,
        request_headers: Vec<HeaderEdit>,
        response_headers: Vec<HeaderEdit>,
    }

    /// A rule has a condition and one or more actions.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Rule for rules::Rule, marks tags {
        name: Option<String>,
        when: Condition,
        respond: Option<StatusCode>,
        body: Option<String>,
        redirect: Option<Template>,
        redirect_status: StatusCode,
        rewrite: Option<Template>,
        pool: Option<PoolSettings> = optional,
        bypass: bool,
        store: bool,
        ttl_ms: Option<u64>,
        default_ttl_ms: Option<u64>,
        grace_ms: Option<u64>,
        immutable: bool,
        ttl_statuses: Vec<u16>,
        ignore_no_cache: bool,
        browser_ttl_ms: Option<u64>,
        key: Vec<Expression>,
        query_allow: Option<Vec<String>>,
        query_deny: Option<Vec<String>>,
        tags: Vec<String>,
        shared: Option<Sharing>,
        keep_from_redirect: Vec<HeaderName>,
        replace: Vec<Replacement>,
        request_headers: Vec<Edit>,
        response_headers: Vec<Edit>,
        keep_cookies: Option<Vec<Wildcard>>,
        drop_cookies: Option<Vec<Wildcard>>,
        keep_query: Option<Vec<Wildcard>>,
        drop_query: Option<Vec<Wildcard>>,
        limit: Option<Limit>,
        bandwidth: Option<Bandwidth>,
        challenge: Option<Challenge>,
        waf: Option<Mode>,
        signed: Option<Signatures>,
        basic_auth: Option<BasicAuth>,
        forward_auth: Option<ForwardAuth> = optional,
        skip_protection: bool,
        every_name: bool,
        last: bool,
        log_only: bool,
        source: Source,
        lifetime: Option<TtlOverride>,
        key_rules: Option<KeyRules>,
        actions: Vec<&'static str>,
    }

    /// Another server decides about the request.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ForwardAuth for rules::ForwardAuth, marks pool.follow_redirects {
        url: Uri,
        copy_headers: Vec<HeaderName>,
        timeout: std::time::Duration,
        pool: PoolSettings = Into::into,
    }
}

/// Marks the settings of a staged definition.
#[derive(Clone, Debug)]
pub struct Staged {
    pub change: Arc<StagedChange>,
    /// The settings that the other PoPs serve.
    pub unstaged: Arc<ServiceSettings>,
}

impl PartialEq for Staged {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.change, &other.change) && self.unstaged == other.unstaged
    }
}

impl From<staging::Staged> for Staged {
    fn from(staged: staging::Staged) -> Self {
        Self { change: staged.change, unstaged: shared(staged.unstaged) }
    }
}

impl From<Staged> for staging::Staged {
    fn from(staged: Staged) -> Self {
        Self { change: staged.change, unstaged: shared(staged.unstaged) }
    }
}

impl ServiceSettings {
    /// A service called `name` that answers for every host.
    pub fn catch_all(name: &str, pool: PoolSettings) -> Self {
        settings::ServiceSettings::catch_all(name, pool.into()).into()
    }

    /// The rules for all services, in the form in which they are stored and replaced like a service.
    pub fn of_shared_rules(rules: Arc<[Arc<Rule>]>) -> Self {
        Self { rules, ..settings::ServiceSettings::of_shared_rules(Arc::default()).into() }
    }

    /// Names a difference that cannot be confined to one PoP.
    pub fn mesh_wide_difference(&self, other: &Self) -> Option<&'static str> {
        settings::ServiceSettings::from(self.clone()).mesh_wide_difference(&other.clone().into())
    }
}

#[doc(hidden)]
impl Route {
    /// The service's settings, as they are for the requests of this route.
    pub fn settings(&self, service: &ServiceSettings) -> ServiceSettings {
        let mut settings = ServiceSettings { routes: Vec::new(), ..service.clone() };
        if let Some(pool) = &self.pool {
            settings.pool = pool.clone();
            settings.bucket = None;
        }
        if self.bypass {
            settings.bypass = vec![BypassRule { path_prefix: Some("/".to_owned()), ..BypassRule::default() }];
        }
        settings.policy.ttl_override.splice(..0, routes::Route::from(self.clone()).lifetime());
        settings.redirect.clone_from(&self.redirect);
        settings.request_headers.extend_from_slice(&self.request_headers);
        settings.response_headers.extend_from_slice(&self.response_headers);
        settings
    }
}

impl Rule {
    /// Reads a list of rules, and names those without a name.
    pub fn list() -> Field<Arc<[Arc<Self>]>> {
        rules::Rule::list().convert(|rules, _| each_shared(rules))
    }

    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// Whether its condition reads the response.
    pub fn is_of_response(&self) -> bool {
        rules::Rule::from(self.clone()).is_of_response()
    }
}

/// The target of the original, if this one names a variant of an image.
pub fn original_target(settings: &ServiceSettings, authority: &str, target: &str) -> Option<String> {
    recipe::original_target(&settings.clone().into(), authority, target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_rule(rule: rules::Rule) -> settings::ServiceSettings {
        settings::ServiceSettings { rules: [Arc::new(rule)].into(), ..Default::default() }
    }

    #[test]
    fn an_edited_rule_keeps_the_keys_that_its_released_type_lacks() {
        let rule = rules::Rule { tags: vec!["a".to_owned()], ttl_max_ms: Some(5), ..Default::default() };
        let mut released = ServiceSettings::from(with_rule(rule.clone()));

        released.rules = [Arc::new(Rule { last: true, ..Rule::clone(&released.rules[0]) })].into();

        assert_eq!(settings::ServiceSettings::from(released), with_rule(rules::Rule { last: true, ..rule }));
    }

    #[test]
    fn settings_without_newer_keys_have_no_mark() {
        let released = ServiceSettings::from(with_rule(rules::Rule { bypass: true, ..Default::default() }));

        assert!(released.tags.is_empty() && released.rules[0].tags.is_empty());
        assert!(released.pool.follow_redirects.is_empty());
    }
}
