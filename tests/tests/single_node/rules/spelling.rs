//! What commands print is read again, and a change that cannot work is refused or gets a warning.

use starling_tests::readers::{SERVICE_FILE, refusals, refusals_of_part};

use super::*;

async fn set(node: &Node, text: &str) -> Output {
    starling(&["services", "set", "shop", &write(node, "shop.toml", text), "--admin", &node.admin_url()])
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_reads_what_a_command_has_printed() {
    let (_origin, node) = site("images = true\nrules = [{ ttl = '1h' }]").await;
    let mut refused = Vec::new();
    for preset in
        "auto forge drupal magento mediawiki nextjs wordpress debian huggingface pypi registry tiles video"
            .split(' ')
    {
        let rules = starling(&["rules", "preset", preset]).await.stdout;
        assert!(rules.contains("[[rules]]") && !rules.contains("_ms"), "{rules}");
        refused.extend(refusals_of_part(&node, &rules).await);
        command(
            &node,
            &["rules", "set", &write(&node, "rules.toml", rules.replace("[[rules", "[[services.rules"))],
        )
        .await;
    }
    let server = |host| {
        format!(
            "server {{ server_name {host}; proxy_read_timeout 5s; location / {{ proxy_pass http://127.0.0.1:1; }} }}\n"
        )
    };
    let nginx = write(&node, "nginx.conf", server("a.example") + &server("b.example"));
    let imported = starling(&["import", "nginx", &nginx]).await.stdout;
    assert_has(&imported, &["head_timeout = \"5s\""]);
    refused.extend(refusals(&node, &imported).await);
    assert_has(&command(&node, &["apply", &write(&node, "all.toml", imported)]).await, &["2 changed"]);
    let shown = command(&node, &["services", "show", "site"]).await;
    command(&node, &["services", "set", "site", &write(&node, "site.toml", shown)]).await;
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_takes_effect_and_is_shown_as_it_was_written() {
    let (_origin, node) = site("").await;
    let text = format!("{SERVICE_FILE}[[rules]] # both\nttl = \"1h\"\ngrace_ms = \"1m\"\n");
    assert_eq!(set(&node, &text).await.code, Some(0));
    let explained = command(&node, &["rules", "explain", "http://www.example.org/", "--json"]).await;
    assert_has(&explained, &["\"ttl_ms\": 3600000"]);
    let service = node.admin_json("/v1/services/shop").await;
    assert_eq!(service["definition"], text);
    let shown = command(&node, &["services", "show", "shop"]).await;
    assert_eq!(refusals(&node, &shown).await, [""; 0]);
    let again = [
        "services",
        "set",
        "shop",
        &write(&node, "shop.toml", shown),
        "--if-match",
        service["etag"].as_str().unwrap(),
    ];
    assert_has(&command(&node, &again).await, &["version 1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_lists_takes_the_word_list() {
    let (_origin, node) = site("").await;
    for noun in [
        "services",
        "certificates",
        "tokens",
        "lists",
        "rules",
        "functions",
        "waf rules",
        "receipts",
        "records",
    ] {
        let noun: Vec<_> = noun.split(' ').collect();
        assert_eq!(command(&node, &[&noun[..], &["list"]].concat()).await, command(&node, &noun).await);
    }
    assert_has(&command(&node, &["lists", "add", "list", "192.0.2.1"]).await, &["list"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_only_redirects_needs_no_origin() {
    let (_origin, node) = site("").await;
    for keys in ["[[services.routes]]\npath = '/a'", "[[services.rules]]\nwhen = 'path_is(\"/a\")'"] {
        let output =
            set(&node, &format!("hosts = ['{HOST}']\n{keys}\nredirect = 'https://other.example{{uri}}'"))
                .await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        assert_has(&output.stderr, &["no rule answers get 404"]);
        assert_eq!(get(&node, "/a?b", &[]).await.header("location"), Some("https://other.example/a?b"));
        get(&node, "/c", &[]).await.expect_status(404);
    }
    assert_has(&command(&node, &["services"]).await, &["www.example.org -> its rules"]);
    assert_has(&set(&node, "hosts = ['a.example']").await.stderr, &["origins: missing"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_give_wrong_responses_is_refused_on_every_way() {
    let (_origin, node) = site("").await;
    assert_eq!(set(&node, SERVICE_FILE).await.code, Some(0));
    for (keys, reason) in [
        ("rules = [{ when = 'ip.src.country ne \"GB\"', respond = 403 }]", "no GeoIP file"),
        ("rules = [{ key = ['ip.src.asnum'] }]", "no GeoIP file"),
        ("rules = [{ redirect = 'https://www.example.org{uri}' }]", "to itself"),
        ("rules = [{ when = 'path_starts_with(\"/docs\")', redirect = '/docs/new' }]", "/docs/new to itself"),
        ("routes = [{ path = '/a', redirect = '/a' }]", "/a to itself"),
        ("rules = [{ ttl = 3600 }]", "needs a unit"),
        ("waf.rules = 'crs'", "no set \"crs\""),
        ("origin.ca_file = '/dev/null'", "names no files"),
        ("request_headers = [{ set = 'x-key', value = '(hidden)' }]", "stands for a secret"),
        ("[acme]", "no part of a service"),
    ] {
        let (file, shared) =
            (write(&node, "shop.toml", format!("{SERVICE_FILE}{keys}")), write(&node, "rules.toml", keys));
        let ways: [&[&str]; 4] = [
            &["services", "set", "shop", &file],
            &["services", "set", "shop", &file, "--stage", "local"],
            &["apply", &file],
            &["rules", "set", &shared],
        ];
        for way in &ways[..3 + usize::from(keys.starts_with("rules"))] {
            let output = starling(&[way, &["--admin", &node.admin_url()][..]].concat()).await;
            assert!(
                output.code == Some(1) && output.stderr.contains(reason),
                "{keys}, {way:?}: {}",
                output.stderr
            );
            assert!(way[0] != "apply" || output.stderr.contains("shop.toml"), "{keys}: {}", output.stderr);
        }
    }
    assert_eq!(node.admin_json("/v1/services/shop").await["version"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_lacks_something_gets_a_warning_and_a_sound_one_gets_none() {
    let places = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&places, places::database("DE")).unwrap();
    let (_origin, node) = site(&format!("[geo]\nfiles = [{:?}]", places.path())).await;
    command(&node, &["lists", "add", "office", "192.0.2.1"]).await;
    let steering = "steering.names = ['www.cdn.example']\n\
        steering.cdns = [{ name = 'own' }, { name = 'a', cname = 'a.example', url = 'http://127.0.0.1:1' }]";
    for (keys, warning) in [
        ("rules = [{ when = 'ip.src.country eq \"GB\" or ip.src.asnum eq 1', respond = 403 }]", ""),
        ("rules = [{ when = 'ip.src.city eq \"Bath\"', respond = 403 }]", "seem to lack"),
        ("rules = [{ when = 'ip.src in $office', respond = 403 }]", ""),
        ("rules = [{ when = 'ip.src in $ofice', respond = 403 }]", "list ofice"),
        (
            "rules = [{ when = 'ip.src in $b', respond = 403 }, { limit = { requests = 99, per = '1s', penalty = '1s', list = 'b' } }]",
            "",
        ),
        ("rules = [{ when = 'not ssl', redirect = 'https://{host}{uri}' }]", ""),
        ("routes = [{ path = '/a', redirect = '/b' }, { path = '/b', redirect = '/a' }]", "redirect loop"),
        ("rules = [{ redirect = '/en{uri}' }]", "redirect loop"),
        ("rules = [{ when = 'http.cookie eq \"\"', redirect = '{uri}' }]", "redirect loop"),
        ("rules = [{ ttl_ms = 3600 }]", "write ttl = \"3600s\""),
        ("rules = [{ ttl_ms = 60000 }]", ""),
        ("rules = [{ waf = 'detect' }]", "no firewall"),
        ("https = 'redirect'", "no node listens for HTTPS"),
        ("shield_region = 'local'", ""),
        ("shield_region = 'eu'", "`shield_region` is \"eu\""),
        (steering, "no DNS server steers"),
    ] {
        let Output { code, stderr, .. } = set(&node, &format!("{SERVICE_FILE}{keys}")).await;
        assert_eq!((code, stderr.contains("warning: ")), (Some(0), !warning.is_empty()), "{keys}: {stderr}");
        assert_has(&stderr, &[warning]);
    }
    starling_tests::until("the status has the problem", async || {
        let problems = node.admin_json("/v1/status").await["problems"].to_string();
        if problems.contains("no DNS server steers") { Ok(()) } else { Err(problems) }
    })
    .await;
    assert_has(&set(&node, "hosts = ['a.example']\nbucket = true").await.stderr, &["bucket is empty"]);
    let own = write(&node, "own.toml", "hosts = ['b.example']\norigins = ['https://b.example']");
    assert_has(&command(&node, &["apply", &own, "--dry-run", "--json"]).await, &["one of its own hosts"]);
    set(&node, &format!("{SERVICE_FILE}rules = [{{ when = 'ip.src in $office', respond = 403 }}]")).await;
    assert_has(&command(&node, &["lists", "delete", "office", "--json"]).await, &["rules still read"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_lacks_its_geoip_file_already_can_be_edited() {
    let rule = "rules = [{ when = 'ip.src.country eq \"GB\"', respond = 403 }]";
    let (_origin, node) = site(rule).await;
    let file = write(&node, "site.toml", [SERVICE_FILE, rule].concat());
    assert_has(&command(&node, &["apply", &file, "--json"]).await, &["seem to lack"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_section_alone_has_only_its_own_problems() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (more, result) in [("", ": ok"), ("typo = 1", ": 1 problem")] {
        std::fs::write(&file, format!("[acme]\nemail = 'ops@example.org'\n{more}")).unwrap();
        let output = starling(&["config", "check", file.path().to_str().unwrap()]).await;
        assert_has(&(output.stdout + &output.stderr), &[result]);
    }
}
