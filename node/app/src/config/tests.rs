//! Tests of configuration errors and of the precedence of sources.

mod anycast;
mod first_release;
mod mesh;
mod reference;
mod services;
mod spelling;

use std::{collections::BTreeMap, path::Path, time::Duration};

use starling_origin::OriginSettings;
use starling_service::settings::ServiceSettings;

use super::*;

fn parsed(text: &str) -> Result<Config, ConfigError> {
    parse("site.toml", text, &Sources::default())
}

/// The problems of `text`, one line each.
fn problems(text: &str) -> Vec<String> {
    parsed(text).expect_err("the configuration is wrong").problems.iter().map(ToString::to_string).collect()
}

/// The sources of `starling node` with these arguments and variables.
fn sources(arguments: &str, variables: &[(&str, &str)]) -> Sources {
    use clap::{Args, FromArgMatches};

    use super::flags::NodeOptions;
    let command = NodeOptions::augment_args(clap::Command::new("node").no_binary_name(true));
    let matches = command.try_get_matches_from(arguments.split_whitespace()).unwrap();
    let environment = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Sources { environment, ..NodeOptions::from_arg_matches(&matches).unwrap().sources() }
}

const SHOP: &str =
    "[[services]]\nname = 'shop'\nhosts = ['shop.example']\norigins = ['http://127.0.0.1:8000']\n";

#[test]
fn typographic_quotes_and_spaces_are_named() {
    assert!(problems("[node]\nname\u{a0}= 'a'\n")[0].contains("no-break space"));
    assert!(problems("[node]\nname = \u{201c}a\u{201d}\n")[0].contains("typographic quotes"));
}

#[test]
fn an_unknown_key_is_reported_with_its_line_and_a_suggestion() {
    let text = format!("[store]\nmemory_byte_max = '1GiB'\n{SHOP}");
    let expected = "site.toml:2:1: store.memory_byte_max: there is no such key in `store`; did you mean `memory_bytes_max`?";
    assert_eq!(problems(&text), [expected]);
}

#[test]
fn an_empty_volume_path_is_refused() {
    for volume in ["''", "' '", "{ path = '' }"] {
        let found = problems(&format!("[store]\nvolumes = [{volume}]\n{SHOP}"));
        assert!(found[0].ends_with("a volume needs the path of a directory"), "{found:?}");
    }
}

#[test]
fn all_problems_are_reported_together_in_file_order() {
    let text = "[limits]\nhead_timeout_ms = 'soon'\n[[services]]\nname = 'a'\nhosts = ['a.example']\norigins = []\n\
                [[services]]\nname = 'a'\nhosts = ['A.example']\norigins = ['ftp://x', 'http://x:0']\n\
                origin.retry_percent = 101\n";
    let found = problems(text);
    let expected = [
        "site.toml:2:19: limits.head_timeout_ms: found \"soon\", but this is a time above zero, such as \"5s\"",
        "site.toml:6:11: services[0].origins: no usable origin is left",
        "site.toml:8:8: services[1].name: another service is called \"a\" already",
        "site.toml:9:10: services[1].hosts[0]: \"a.example\" belongs to the service \"a\" already",
        "site.toml:10:11: services[1].origins: no usable origin is left",
        "site.toml:10:12: services[1].origins[0]: found \"ftp://x\", but an origin is `http://host:port`, `https://host:port` or `h2c://host:port`, perhaps with a path, or `unix:/path`: the scheme is another one",
        "site.toml:10:23: services[1].origins[1]: found \"http://x:0\", but an origin is `http://host:port`, `https://host:port` or `h2c://host:port`, perhaps with a path, or `unix:/path`: a port is a number from 1 to 65535",
        "site.toml:11:24: services[1].origin.retry_percent: found 101, but this is a whole number from 0 to 100",
    ];
    assert_eq!(found, expected);
}

#[test]
fn invalid_toml_is_reported_with_its_line() {
    let found = problems("[node]\nname = \n");
    assert!(found[0].starts_with("site.toml:2:"), "{found:?}");
    assert!(found[0].contains("not TOML"), "{found:?}");
}

#[test]
fn an_admin_api_that_others_can_reach_needs_tokens() {
    let found = problems(&format!("[node]\nadmin = '0.0.0.0:9000'\n{SHOP}"));
    assert!(found[0].starts_with("site.toml:2:9: node.admin: 0.0.0.0:9000 can be reached"), "{found:?}");
    let token = "[[admin.tokens]]\nname = 'ci'\ntoken = '0123456789abcdef'\nscopes = ['purge']\n";
    let config = parsed(&format!("[node]\nadmin = '0.0.0.0:9000'\n{token}{SHOP}")).unwrap();
    assert_eq!(config.admin.tokens[0].hash, blake3::hash(b"0123456789abcdef"));
    assert!(problems(&format!("{}{SHOP}", token.replace("89abcdef", "")))[0].contains("at least 16"));
}

#[test]
fn tls_needs_a_certificate_and_a_certificate_its_key() {
    assert!(
        problems(&format!("[node]\nhttps = 'here:443'\n{SHOP}"))[0]
            .contains("this is an address with a port")
    );
    let found = problems(&format!("[node]\nhttps = '[::]:443'\nmesh = '127.0.0.1:7000'\n{SHOP}"));
    assert!(found[0].starts_with("site.toml:2:9: node.https: there is no certificate"), "{found:?}");
    let found = problems(&format!("[[certificates]]\ncert_file = '/dev/null'\n{SHOP}"));
    assert!(
        found[0].starts_with("site.toml:2:13: certificates[0].cert_file: a certificate needs its key"),
        "{found:?}"
    );
}

#[test]
fn addresses_are_read_as_people_type_them() {
    let config =
        parsed(&format!("[node]\nhttp = [':81', '82', '*:83', 'localhost:84', '[::1]:85']\n{SHOP}")).unwrap();
    let http: Vec<_> = config.front.http.iter().map(ToString::to_string).collect();
    assert_eq!(http, ["0.0.0.0:81", "0.0.0.0:82", "0.0.0.0:83", "127.0.0.1:84", "[::1]:85"]);
}

#[test]
fn a_configuration_without_services_is_reported_with_a_remedy() {
    assert!(problems("")[0].contains("give --origin URL"));
}

#[test]
fn an_origin_alone_serves_every_host_and_beside_services_it_is_a_problem() {
    let sources = Sources { origins: vec!["http://a:8000/".to_owned()], ..Sources::default() };
    let config = parse("command line", "", &sources).unwrap();
    assert_eq!((config.services[0].name.as_str(), config.services[0].hosts[0].as_str()), ("default", "*"));
    assert_eq!(config.services[0].pool.origins[0].url, "http://a:8000");
    let error = parse("site.toml", SHOP, &sources).unwrap_err().to_string();
    assert!(error.starts_with("--origin: services: the file has [[services]]"), "{error}");
}

#[test]
fn flags_win_over_the_environment_and_that_over_the_file() {
    let text = format!("[node]\nname = 'file'\nregion = 'file'\npop = 'file'\n{SHOP}");
    let variables =
        [("STARLING_NAME", "env"), ("STARLING_REGION", "env"), ("STARLING_LIMITS_IDLE_TIMEOUT_MS", "9s")];
    let sources = sources("--name flag", &variables);
    let config = parse("site.toml", &text, &sources).unwrap();
    let node = &config.node;
    assert_eq!((node.name.as_str(), node.region.as_str(), node.pop.as_str()), ("flag", "env", "file"));
    assert_eq!(config.front.limits.idle_timeout, Duration::from_secs(9));
    assert_eq!(config.store.region, "env");
}

#[test]
fn an_invalid_flag_or_variable_is_reported_by_name() {
    let flag = |value: &str| Override { flag: "--set".to_owned(), values: vec![value.to_owned()] };
    let sources = Sources {
        flags: BTreeMap::from([("store.disk_byte_max".to_owned(), flag("1GiB"))]),
        environment: BTreeMap::from([("STARLING_HTTP".to_owned(), "everywhere".to_owned())]),
        ..Sources::default()
    };
    let error = parse("site.toml", SHOP, &sources).unwrap_err().to_string();
    assert!(
        error.contains(
            "--set: store.disk_byte_max: there is no such key; did you mean `store.disk_bytes_max`?"
        ),
        "{error}"
    );
    assert_eq!(error.lines().count(), 2, "{error}");
    assert!(
        error.contains("STARLING_HTTP: node.http: found \"everywhere\", but this is an address"),
        "{error}"
    );
}

#[test]
fn a_whole_service_is_read() {
    let text = "[[services]]\nname = 'shop'\nhosts = ['shop.example', '*.shop.example']\nfreshness = 'strict'\n\
        shield_region = 'us'\n\
        origins = ['http://a:1', { url = 'https://b', priority = 1, weight = 3 }]\n\
        key = { query_deny = ['utm_*'], sort_query = true, headers = ['X-Device'], cookies = ['lang'] }\n\
        policy = { default_ttl_ms = '1m', store_set_cookie = 'never', ttl_override = [{ path_prefix = '/img', ttl_ms = '1h' }] }\n\
        bypass = [{ path_prefix = '/cart' }, { cookie = 'session*' }, { header = 'Authorization' }]\n\
        response_headers = [{ set = 'X-Served-By', value = 'starling' }, { remove = 'Server' }]\n\
        health = { path = '/up', status_max = 299 }\ncompression = { enabled = false }\n";
    let config = parsed(text).unwrap();
    let service = &config.services[0];
    let OriginSettings { url, priority, weight } = &service.pool.origins[1];
    assert_eq!((url.as_str(), *priority, *weight), ("https://b", 1, 3));
    assert_eq!(service.policy.ttl_override[0].ttl_ms, 3_600_000);
    assert_eq!((service.bypass.len(), service.response_headers.len()), (3, 2));
    assert_eq!(service.pool.health.as_ref().unwrap().status_max, 299);
    assert!(!service.compression.enabled);
    assert_eq!(service.shield_region.as_ref().map(|region| region.as_str()), Some("us"));
    assert_eq!(parsed(SHOP).unwrap().services[0].shield_region, None);
}

#[test]
fn the_region_of_the_shields_is_a_name_as_regions_have() {
    for wrong in ["", "eu/lon", "e u"] {
        let found = problems(&format!("{SHOP}shield_region = '{wrong}'\n"));
        let expected = format!(
            "site.toml:5:17: services[0].shield_region: found {wrong:?}, but a name has 1 to 64 letters, digits, `-`, `_` \
             and `.`"
        );
        assert_eq!(found, [expected]);
    }
}

#[test]
fn a_header_edit_cannot_touch_the_framing() {
    let text = format!("{SHOP}response_headers = [{{ set = 'Transfer-Encoding', value = 'x' }}]\n");
    let found = problems(&text);
    assert_eq!(
        found,
        [
            "site.toml:5:29: services[0].response_headers[0].set: found \"transfer-encoding\", but the node sets this field itself"
        ]
    );
}

#[test]
fn a_route_needs_a_valid_condition_and_action() {
    let found = |route: &str| {
        let text = format!(
            "[[services]]\nname = 'a'\nhosts = ['*']\norigins = ['http://a']\n[[services.routes]]\n{route}"
        );
        parsed(&text).err().map(|error| error.to_string()).unwrap_or_default()
    };
    assert_eq!(found("path_prefix = '/a'\nbypass = true"), "");
    assert_eq!(found("path_pattern = '^/@(.+)'\nredirect = '/users/{1}'"), "");
    for (route, expected) in [
        ("bypass = true", "the route has no condition"),
        ("path_prefix = 'a'", "a path begins with `/`"),
        ("path_pattern = '('", "is not a regular expression"),
        ("scheme = 'ftp'", "one of \"http\", \"https\""),
        ("path = '/a'\nredirect = 'https://{hots}'", "`{hots}` is none of"),
        ("path = '/a'\nredirect = '/b'\nredirect_status = 304", "a redirect has 301"),
        ("path = '/a'\nredirect = '/b'\nbypass = true", "a redirect fetches nothing"),
        ("path = '/a'\norigin = {}", "origins: missing"),
        ("paths = '/a'", "did you mean `path`"),
    ] {
        assert!(found(route).contains(expected), "{route}: {}", found(route));
    }
}

fn cluster_configs() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster-configs")
}

#[test]
fn every_configuration_in_the_repository_loads() {
    let files = std::fs::read_dir(cluster_configs()).unwrap().map(|entry| entry.unwrap().path());
    let files: Vec<_> = files.filter(|path| path.extension().is_some_and(|e| e == "toml")).collect();
    assert!(!files.is_empty());
    for file in files {
        if let Err(error) = load(&Sources { file: Some(file.clone()), ..Sources::default() }) {
            panic!("{error}");
        }
    }
}

/// Keys of `[node]` go without its name: `node.region_expect` and a `region.expect` would be one variable.
#[test]
fn no_two_keys_are_set_by_one_variable() {
    let mut keys = BTreeMap::new();
    for key in settable_keys().into_iter().map(|key| key.path.as_str()) {
        if let Some(other) = keys.insert(schema::variable(key), key) {
            panic!("{other} and {key} are set by the same variable");
        }
    }
    assert_eq!(keys["STARLING_REGION_EXPECT"], "node.region_expect");
    assert_eq!(keys["STARLING_REGION_FENCE_MS"], "region.fence_ms");
}

#[test]
fn a_variable_for_a_receiver_without_a_url_leaves_it_off() {
    let tracing = |flags| {
        parse("", SHOP, &sources(flags, &[("STARLING_TRACING_SAMPLE_PERCENT", "5")]))
            .unwrap()
            .telemetry
            .tracing
    };
    assert!(tracing("").is_none());
    assert_eq!(tracing("--set tracing.url=http://127.0.0.1:1").unwrap().sampling.per_million, 50_000);
}
