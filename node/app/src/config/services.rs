//! The three sources of services: the file, `--origin`, and definitions that are set at run time.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::{Arc, OnceLock},
};

use starling_base::memory::patterns::{accepted, one_set};
use starling_origin::{OriginSettings, PoolSettings};
use starling_proto::{
    Authority,
    settings::{
        Content, Declared, Section, Value, fields,
        formats::{NAME_RULE, is_name},
    },
};
use starling_service::{
    rules::{ALL, ALL_PRESETS, Rule, Source},
    settings::ServiceSettings,
};
use starling_state::lists;

use super::{ConfigError, Form, Place, Problem, document::Document};

/// Every node keeps each definition that is set at run time.
const DEFINITION_BYTES_MAX: usize = 64 << 10;

/// Reads the table of one `[[services]]` as a document of its own.
///
/// The definition may omit `name` and must not name files. The caller checks whether its hosts are free. `lifetime_max_ms` is
/// the node's `store.object_lifetime_max`.
pub fn parse_service(name: &str, text: &str, lifetime_max_ms: u64) -> Result<ServiceSettings, ConfigError> {
    let source = source(name);
    if !is_name(name) && name != ALL {
        return Err(ConfigError::about(&source, NAME_RULE));
    }
    if text.len() > DEFINITION_BYTES_MAX {
        let message = format!("its definition has {} bytes, and may have {DEFINITION_BYTES_MAX}", text.len());
        return Err(ConfigError::about(&source, &message));
    }
    read(Document::of_service(&source, text, name)?, name, lifetime_max_ms)
}

/// What messages call a definition.
pub(super) fn source(name: &str) -> String {
    if name == ALL { "rules".to_owned() } else { format!("service {name}") }
}

pub(super) fn read(
    document: Document<'_>,
    name: &str,
    lifetime_max_ms: u64,
) -> Result<ServiceSettings, ConfigError> {
    if name == ALL {
        return one_set(|| read_rules(document)).map(ServiceSettings::of_shared_rules);
    }
    document.read(|section| {
        let mut service = one_set(|| ServiceSettings::read(section));
        let found = std::mem::replace(&mut service.name, name.to_owned());
        if section.is_set("name") && found != name {
            section.problem("name", format!("found {found:?}, but this is the definition of {name:?}"));
        }
        complete(&mut service, section, &mut HashMap::new(), lifetime_max_ms);
        service
    })
}

/// Reads the services, rules and lists of a node's file, one service, or rules alone. Those apply to a service for all hosts.
pub fn parse_draft(source: &str, text: &str) -> Result<(Vec<ServiceSettings>, lists::Settings), ConfigError> {
    let mut document = Document::parse(source, text, "")?;
    if document.form() == Form::PartOfService {
        document.add_service("*");
    }
    document.retain(&["services", "rules", "lists", "geo"]);
    document.read(|root| {
        let mut services = fields::tables::<ServiceSettings>().named("services", "").read(root);
        complete_all(&mut services, root, u64::MAX);
        if services.is_empty() {
            services.push(ServiceSettings::catch_all("default", PoolSettings::default()));
        }
        let rules = Rule::list().named("rules", "").read(root);
        check_shared_rules(&rules, root);
        services.push(ServiceSettings::of_shared_rules(rules));
        (services, lists::Settings::read(root))
    })
}

/// Reads a document that has only `[[rules]]`.
fn read_rules(document: Document<'_>) -> Result<Arc<[Arc<Rule>]>, ConfigError> {
    let Content::Table(entries) = &document.root.content else { return Ok(Arc::default()) };
    let others: Vec<_> =
        entries.iter().map(|entry| entry.name.clone()).filter(|name| name != "rules").collect();
    document.read(|section| {
        others.iter().for_each(|key| section.problem(key, "only [[rules]] belong here"));
        let rules = Rule::list().named("rules", "").read(section);
        check_shared_rules(&rules, section);
        rules
    })
}

pub(super) fn check_shared_rules(rules: &[Arc<Rule>], section: &Section<'_>) {
    for (rule, section) in rules.iter().zip(section.at("rules").items()) {
        section.ensure(rule.pool.is_none(), "origins", "a rule for all services cannot choose origins");
    }
}

fn preset_rules(name: &str) -> Arc<[Arc<Rule>]> {
    static PARSED: [OnceLock<Arc<[Arc<Rule>]>>; ALL_PRESETS.len()] =
        [const { OnceLock::new() }; ALL_PRESETS.len()];
    let Some((preset, parsed)) = ALL_PRESETS.iter().zip(&PARSED).find(|(preset, _)| preset.name == name)
    else {
        return Arc::default();
    };
    Arc::clone(parsed.get_or_init(|| {
        let rules = accepted(|| Document::of_service(name, preset.rules, ALL).and_then(read_rules))
            .expect("the presets are valid");
        rules.iter().map(|rule| Arc::new(Rule { source: Source::Preset, ..Rule::clone(rule) })).collect()
    }))
}

/// Checks the services of a file against each other and against the store.
pub(super) fn complete_all(services: &mut [ServiceSettings], root: &Section<'_>, lifetime_max_ms: u64) {
    let (mut names, mut hosts) = (HashSet::new(), HashMap::new());
    for (service, section) in services.iter_mut().zip(root.at("services").items()) {
        if !section.is_set("name") {
            section.problem("name", "missing: every [[services]] has a name");
        } else if !names.insert(service.name.clone()) {
            section.problem("name", format!("another service is called {:?} already", service.name));
        }
        complete(service, &section, &mut hosts, lifetime_max_ms);
    }
    super::waf::compile(services, root);
}

/// `hosts` maps each host that is taken to its service.
fn complete(
    service: &mut ServiceSettings,
    section: &Section<'_>,
    hosts: &mut HashMap<String, String>,
    lifetime_max_ms: u64,
) {
    for (host, item) in service.hosts.iter().zip(section.at("hosts").items()) {
        if let Some(other) = hosts.insert(host.clone(), service.name.clone()) {
            item.problem("", format!("{host:?} belongs to the service {other:?} already"));
        }
    }
    service.preset_rules = service.preset.map(preset_rules).unwrap_or_default();
    let key = "policy.object_lifetime_max_ms";
    if !section.is_set(key) {
        service.policy.object_lifetime_max_ms = lifetime_max_ms;
    } else if service.policy.object_lifetime_max_ms > lifetime_max_ms {
        let limit = format!("`store.object_lifetime_max` ({lifetime_max_ms})");
        section.problem(key, format!("the time is longer than {limit}, after which the node forgets purges"));
    }
}

/// The service that `--origin` creates for all hosts.
pub(super) fn catch_all(urls: &[String], document: &mut Document<'_>) -> Option<ServiceSettings> {
    if urls.is_empty() {
        return None;
    }
    let problem = |key, message: &str| Problem::new(Place::Named("--origin".to_owned()), key, message);
    if document.root.entry("services").is_some_and(|services| !services.value.items().is_empty()) {
        let message = "the file has [[services]], and --origin would be the origin of none of them: set \
                       `origins` there, or leave out the services";
        document.problems.push(problem("services", message));
    }
    let mut pool = PoolSettings::default();
    for url in urls {
        match OriginSettings::at(url) {
            Ok(origin) => pool.origins.push(origin),
            Err(message) => document.problems.push(problem("", &message)),
        }
    }
    pool.host_header = named_host(&pool.origins);
    Some(ServiceSettings { is_given: true, ..ServiceSettings::catch_all("default", pool) })
}

/// A hash of the file's services and rules, and of `--origin`. Comments, layout and the order of keys do not count.
pub(super) fn digest(document: &Document<'_>, origins: &[String]) -> u64 {
    let tables = ["services", "rules"].into_iter().filter_map(|key| document.root.entry(key));
    let services: String = tables.map(|table| canonical(&table.value)).collect();
    let hash = blake3::hash(format!("{services} {}", origins.join(" ")).as_bytes());
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// A value without its layout and the order of its keys.
pub(super) fn canonical(value: &Value) -> String {
    match &value.content {
        Content::Text(text) | Content::Bare(text) => format!("{text:?}"),
        Content::Date => String::new(),
        Content::List(items) => format!("[{}]", items.iter().map(canonical).collect::<Vec<_>>().join(",")),
        Content::Table(entries) => {
            let entries = entries.iter().map(|entry| format!("{:?}={}", entry.name, canonical(&entry.value)));
            format!("{{{}}}", Vec::from_iter(BTreeSet::from_iter(entries)).join(","))
        }
    }
}

/// The host name that all origins share, if there is one. Most sites answer only to their own name, while a first trial
/// calls the node by its address.
fn named_host(origins: &[OriginSettings]) -> Option<String> {
    let mut hosts = origins.iter().map(|origin| origin.url.parse::<http::Uri>().ok()?.authority().cloned());
    let first = hosts.next()??;
    let is_address = Authority::split(first.as_str()).ip().is_some();
    let is_one =
        !is_address && first.host() != "localhost" && hosts.all(|host| host.as_ref() == Some(&first));
    is_one.then(|| first.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_given_by_name_is_asked_for_that_name() {
        let host = |urls: &[&str]| {
            let origin = |url: &&str| OriginSettings { url: (*url).to_owned(), priority: 0, weight: 1 };
            named_host(&urls.iter().map(origin).collect::<Vec<_>>())
        };
        assert_eq!(host(&["https://www.example.org"]).as_deref(), Some("www.example.org"));
        assert_eq!(
            host(&["http://a.example:8080", "http://a.example:8080"]).as_deref(),
            Some("a.example:8080")
        );
        assert_eq!(host(&["http://a.example", "http://b.example"]), None);
        assert_eq!(host(&["http://127.0.0.1:8080"]), None);
        assert_eq!(host(&["http://[::1]:8080"]), None);
        assert_eq!(host(&["http://localhost:8080"]), None);
        assert_eq!(host(&[]), None);
    }
}
