//! `starling rules` and `starling lists`.

use starling_tests::until;

use super::*;

const RULES: &str = r#"rules = [
    { name = "admin", when = 'http.request.uri.path wildcard "/admin/*" and not ip.src in $office', respond = 403 },
    { name = "images", when = 'http.request.uri.path.extension eq "png"', ttl_ms = "7d" },
]
routes = [{ path_prefix = "/api/", bypass = true }]"#;

#[tokio::test(flavor = "multi_thread")]
async fn rules_explain_themselves_and_count_their_matches() {
    let (origin, node) = site(RULES).await;
    let explained =
        command(&node, &["rules", "explain", "https://a.example/admin/x.png", "--ip", "10.0.0.1"]).await;
    assert_has(
        &explained,
        &[
            "admin matches: respond",
            "false ip.src in $office (found 10.0.0.1)",
            "images skipped",
            "result: 403, by admin",
        ],
    );
    command(&node, &["lists", "add", "office", "10.0.0.0/8"]).await;
    let explained =
        command(&node, &["rules", "explain", "https://a.example/admin/x.png", "--ip", "10.0.0.1"]).await;
    assert_has(&explained, &["admin does not match", "/api/* does not match", "fresh for 168h"]);
    for target in ["/admin/", "/admin/a", "/api/a"] {
        get(&node, target, &[]).await;
    }
    assert_has(
        &command(&node, &["rules"]).await,
        &["site admin 2 respond", "site images 0 ttl", "site /api/* 1 bypass"],
    );
    assert_eq!(
        node.metrics().await.get("starling_rule_matches_total", &[("service", "site"), ("rule", "admin")]),
        Some(2.0)
    );
    assert_eq!(origin.total(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_is_tested_against_logs_of_both_formats() {
    let (_origin, node) = site(RULES).await;
    let line = |second: u32, target: &str| {
        format!(
            "10.0.0.1 - - [01/Jan/2027:10:00:{second:02} +0100] \"GET {target} HTTP/1.1\" 200 5 \"-\" \"Scraper/1\"\n"
        )
    };
    let refused = r#"{"time":"2027-01-01T09:00:00.000Z","peer":"10.0.0.2:9","method":"GET","host":"a.example","path":"/admin/","status":403,"sent_bytes":0,"cache":"answered","reason":"rule","rule":"admin"}"#;
    let log = write(
        &node,
        "access.log",
        [line(0, "/a"), line(1, "/b"), line(2, "/c"), line(30, "/d"), "noise\n".to_owned()].concat()
            + refused
            + "\n"
            + &refused.replace(r#":"admin""#, r#":"*/old""#),
    );
    let draft = "[[rules]]\nname = \"slow\"\nwhen = 'http.user_agent contains \"Scraper\"'\nlimit = { requests = 2, per = \"10s\" }";
    let report = command(
        &node,
        &["rules", "test", &write(&node, "draft.toml", draft), &log, "--base", "https://a.example"],
    )
    .await;
    let changes = ["1 200 429 by */slow GET https://a.example/c", "1 403 by */old served", "* slow 4 limit"];
    assert_has(&report, &[&["6 requests replayed, 1 lines skipped; 2 would change"], &changes[..]].concat());
    let service = write(&node, "service.toml", "hosts = [\"*\"]\norigins = [\"http://127.0.0.1:1\"]");
    let report = command(&node, &["rules", "test", &service, &log, "--base", "https://a.example"]).await;
    assert_has(&report, &["; 1 would change", "1 403 by admin served"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_reads_every_format_that_a_node_ships() {
    const TEMPLATE: &str =
        r#"${time} ${client_ip} ${status} "${method} ${host}${path}" ${sent_bytes} ${user_agent}"#;
    let formats = ["starling", "cloudflare", "common", "combined", "template"];
    let collector = TestOrigin::start(|_| Reply::new(200)).await;
    let sinks = formats.map(|format| {
        let template = if format == "template" { format!("template = '{TEMPLATE}'") } else { String::new() };
        let url = collector.url();
        format!("[[logs]]\nname = '{format}'\nurl = '{url}/{format}'\nformat = '{format}'\nflush = '20ms'\ngzip = false\n{template}\n")
    });
    let (_origin, node) = site(&sinks.concat()).await;
    get(&node, "/a%20b?c", &[("x-forwarded-for", "192.0.2.7"), ("user-agent", "A \"b\"")]).await;
    let draft =
        write(&node, "draft.toml", "[[rules]]\nname = 'r'\nwhen = 'ip.src eq 192.0.2.7'\nrespond = 403");
    let (url, base) = (format!("http://{HOST}/a%20b?c"), format!("--base=http://{HOST}"));
    for format in formats {
        collector.asked(&format!("/{format}"), 1).await;
        let log = write(
            &node,
            "log",
            [&collector.last(&format!("/{format}")).unwrap().body[..], b"noise\n"].concat(),
        );
        let layout: &[&str] = if format == "template" { &["--log-format", TEMPLATE] } else { &[] };
        for (arguments, result) in [
            (&["rules", "test", &draft, &log, &base][..], format!("1 200 403 by */r GET {url}")),
            (&["warm", "--dry-run", "--log", &log, &base], format!("{url} 1 8")),
            (&["plan", "capacity", "--log", &log], "response_size log 8 B".to_owned()),
        ] {
            let Output { stdout, stderr, .. } = starling(&[arguments, layout].concat()).await;
            assert_has(&(stdout + &stderr), &[&result, "skipped 1 line in no known layout", "log:2: noise"]);
        }
    }
    let refused = starling(&["rules", "test", &draft, &draft]).await;
    assert_has(&refused.stderr, &["the logs have no request", "--log-format"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_list_blocks_or_is_refused_and_so_is_a_first_fetch() {
    let (_origin, node) = site("rules = [{ when = 'ip.src in $bad', respond = 403 }]").await;
    let run = async |arguments: &[&str]| {
        starling(&[&["lists"], arguments, &["--admin", &node.admin_url()]].concat()).await
    };
    let added =
        run(&["add", "bad", "--file", &write(&node, "deny.conf", "deny 192.0.2.7;\nallow all;")]).await;
    assert_has(&added.stderr, &["line 2 (\"allow all;\") is skipped"]);
    get_from(&node, "/", "192.0.2.7").await.expect_status(403);
    let feed = TestOrigin::start(|_| Reply::new(200)).await;
    for body in ["", "OK", "[]", r#"{"notice":"moved"}"#, "Too many requests from 192.0.2.9"] {
        feed.answer(move |_| Reply::new(200).body(body));
        assert_eq!(run(&["follow", "bad", &feed.url()]).await.code, Some(1), "{body}");
    }
    feed.answer(|_| Reply::new(200).body("name,ip\nBad scraper,192.0.2.8"));
    assert_has(&run(&["follow", "bad", &feed.url()]).await.stderr, &["line 1 (\"name,ip\") is skipped"]);
    assert_has(&command(&node, &["lists"]).await, &["bad 2 "]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_that_cannot_be_loaded_leave_the_last_good_ones() {
    let (origin, mut node) =
        site("[[rules]]\nwhen = 'http.request.uri.path eq \"/file\"'\nrespond = 403").await;
    let refused =
        async |node: &Node| [get(node, "/file", &[]).await.status, get(node, "/set", &[]).await.status];
    let broken = "[[rules]]\nwhen = 'cf.threat_score gt 14'\nrespond = 403";
    write(&node, "starling.toml", file(&origin, broken));
    for arguments in [&["reload"][..], &["rules", "set", &write(&node, "broken.toml", broken)]] {
        let failed = starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await;
        assert_eq!(failed.code, Some(1));
        assert_has(&failed.stderr, &["rules[0].when", "`cf.threat_score` is a reputation score"]);
    }
    assert_eq!(refused(&node).await, [403, 200]);
    let rules = write(
        &node,
        "rules.toml",
        "[[rules]]\nwhen = 'http.request.uri.path eq \"/set\" and ip.src in $bad'\nrespond = 403",
    );
    command(&node, &["rules", "set", &rules]).await;
    command(&node, &["lists", "add", "bad", "127.0.0.1"]).await;
    assert_eq!(refused(&node).await, [200, 403]);
    assert!(!command(&node, &["services"]).await.contains("\n*"), "they are no service");
    node.stop().await;
    node.restart().await;
    assert_eq!(refused(&node).await, [200, 403]);
    command(&node, &["rules", "reset"]).await;
    assert_eq!(refused(&node).await, [403, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_follows_commands_and_a_url_and_keeps_its_entries_when_that_fails() {
    let (_origin, node) = site("rules = [{ when = 'ip.src in $bad', respond = 403 }]").await;
    let has_status = async |address: &str, status: u16| {
        let found = async || {
            Some(get_from(&node, "/", address).await.status)
                .filter(|found| *found == status)
                .ok_or_else(String::new)
        };
        until(&format!("{address} gets {status}"), found).await
    };
    command(&node, &["lists", "add", "bad", "10.0.0.0/24", "2001:db8::/32"]).await;
    command(&node, &["lists", "add", "bad", "10.1.0.1", "--for", "300ms"]).await;
    get_from(&node, "/", "10.0.0.9").await.expect_status(403);
    command(&node, &["lists", "remove", "bad", "10.0.0.7/24"]).await;
    get_from(&node, "/", "10.0.0.9").await.expect_status(200);
    has_status("10.1.0.1", 200).await;

    let feed = TestOrigin::start(|_| Reply::new(200).body("; a feed\n10.2.0.0/16 ; SBL1\n")).await;
    command(&node, &["lists", "follow", "bad", &feed.url(), "--every", "1s"]).await;
    assert_has(
        &command(&node, &["lists", "show", "bad"]).await,
        &["2001:db8::/32 command", "10.2.0.0/16 url"],
    );
    feed.answer(|_| Reply::new(200).body(r#"{"prefixes": [{"ipv4Prefix": "10.3.0.0/16"}]}"#));
    has_status("10.2.0.1", 200).await;
    for (body, why) in [
        ("<html>Try again later", "line 1"),
        (r#"{"notice":"moved"}"#, "its JSON has no entry"),
        ("# down", "its answer has no entry"),
        ("status.example.org", "only names"),
    ] {
        feed.answer(move |_| Reply::new(200).body(body));
        let problems = async || {
            let text = node.admin_json("/v1/status").await["problems"].to_string();
            if text.contains("bad keeps") && text.contains(why) { Ok(()) } else { Err(text) }
        };
        until("the failure is reported", problems).await;
        get_from(&node, "/", "10.3.0.1").await.expect_status(403);
    }
    command(&node, &["lists", "delete", "bad"]).await;
    get_from(&node, "/", "10.3.0.1").await.expect_status(200);
}
