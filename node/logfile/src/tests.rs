use proptest::prelude::*;
use serde_json::json;

use super::*;

const TIME: &str = "03/Mar/2026:11:00:00 +0100";
const STAMP: &str = "2026-03-03T10:00:05.123456789Z";
/// What every line of `layouts` says, apart from the scheme and the host.
const SAID: &str = "1772532000 192.0.2.7 GET /a%20b?c=[1] 200 512 https://r.test/ A \"b\" é";

fn read(template: Option<&str>, text: &str) -> Vec<Result<Record, Skip>> {
    let mut reader = Reader::new(template.map(|text| text.parse().unwrap()), false);
    text.lines().filter_map(|line| reader.read(line)).collect()
}

fn said(record: &Record) -> String {
    let [method, target, referer, agent] =
        [Field::Method, Field::Target, Field::Referer, Field::UserAgent].map(|field| record.get(field));
    let (seconds, client) = (record.time_ms.unwrap() / 1000, record.client.unwrap());
    format!(
        "{seconds} {client} {method} {target} {} {} {referer} {agent}",
        record.status,
        record.sent_bytes.unwrap()
    )
}

/// One request in each layout, with its template, and the site that the line names.
fn layouts() -> Vec<(Option<&'static str>, String, &'static str)> {
    let (target, agent, site) = ("/a%20b?c=[1]", "A \"b\" é", "https://a.test");
    let tail =
        |agent: &str| format!("[{TIME}] \"GET {target} HTTP/1.1\" 200 512 \"https://r.test/\" \"{agent}\"");
    let (nginx, apache) = (tail(r"A \x22b\x22 \xC3\xA9"), tail(r#"A \"b\" \xc3\xa9"#));
    let caddy = json!({ "remote_ip": "10.0.0.1", "client_ip": "192.0.2.7", "method": "GET", "host": "a.test",
        "uri": target, "headers": { "User-Agent": [agent], "Referer": ["https://r.test/"], "host": ["b"] },
        "tls": { "server_name": "b.test" } });
    let cloudfront = "2026-03-03\t10:00:00\tLHR1\t900\t192.0.2.7\tGET\td1.cloudfront.net\t/a%2520b\t200\thttps://r.test/\t\
        A%20%22b%22%20%C3%A9\tc=%5B1%5D\t-\tHit\tid\ta.test\thttps";
    let names = "date time x-edge-location sc-bytes c-ip cs-method cs(Host) cs-uri-stem sc-status cs(Referer) \
        cs(User-Agent) cs-uri-query cs(Cookie) x-edge-result-type x-edge-request-id x-host-header cs-protocol sc-content-len";
    let cells = format!("{cloudfront}\t512");
    let as_json = names.split(' ').zip(cells.split('\t')).map(|(name, cell)| (name.to_owned(), cell.into()));
    let cloudflare = |time: serde_json::Value| {
        json!({ "ClientIP": "192.0.2.7", "ClientRequestHost": "a.test", "ClientRequestMethod": "GET",
            "ClientRequestPath": "/a%20b", "ClientRequestURI": target, "ClientRequestScheme": "https",
            "ClientRequestUserAgent": agent, "ClientRequestReferer": "https://r.test/", "EdgeResponseBytes": 900,
            "EdgeResponseBodyBytes": 512, "EdgeResponseStatus": 200, "EdgeStartTimestamp": time,
            "ClientRequestSource": "eyeball", "SecurityActions": [], "RequestHeaders": { "status": "1" } })
    };
    let known = [
        (format!("192.0.2.7 - - {nginx}"), "://"),
        (format!("192.0.2.7 - a b] \\x22x {nginx} \"10.0.0.1\" rt=0.1"), "://"),
        (format!("192.0.2.7, 10.0.0.1 - - {nginx}"), "://"),
        (format!("::ffff:192.0.2.7 - ann {apache}"), "://"),
        (format!("a.test:443 192.0.2.7 - - {apache}"), site),
        (format!("10.0.0.1:80 192.0.2.7 - - {apache}"), "http://10.0.0.1"),
        (format!("a.test 192.0.2.7 - - {apache}"), "://a.test"),
        (format!("192.0.2.7 - - {}", nginx.replace("GET /", "GET https://a.test/")), site),
        (json!({ "ts": 1772532000.25, "logger": "http.log.access.log0", "request": caddy, "size": 512, "status": 200 }).to_string(), site),
        (format!("2026/03/03 10:00:00.852\t\x1b[34mINFO\x1b[0m\thttp.log.access\thandled request\t{}", json!({ "request": caddy, "size": 512, "status": 200 })), site),
        (format!("#Version: 1.0\n#Fields: {names}\n{cells}"), site),
        (cloudfront.replace("\t900\t", "\t512\t") + "\t23\t0.001", site),
        (serde_json::Value::Object(as_json.collect()).to_string(), site),
        (cloudflare(json!("2026-03-03T10:00:00Z")).to_string(), site),
        (cloudflare(json!(1_772_532_000_u64)).to_string(), site),
        (cloudflare(json!(1_772_532_000_000_000_000_u64)).to_string(), site),
        (json!({ "time_local": TIME, "remote_addr": "192.0.2.7", "request": format!("GET {target} HTTP/2.0"), "status": "200",
            "body_bytes_sent": "512", "http_referrer": "https://r.test/", "http_user_agent": agent, "server_name": "_" }).to_string(), "://"),
        (json!({ "time": "2026-03-03T10:00:00.000Z", "peer": "192.0.2.7:9", "method": "GET", "host": "a.test", "path": target,
            "status": 200, "sent_bytes": 512, "user_agent": agent, "referer": "https://r.test/", "scheme": "https", "key": null }).to_string(), site),
    ];
    let stated = [
        (
            r#"${time} ${peer} ${status} "${method} ${scheme}://${host}${path}" ${sent_bytes} ${referer} ${user_agent}"#,
            format!(
                r#"2026-03-03T10:00:00.000Z 192.0.2.7:9 200 "GET {site}{target}" 512 https://r.test/ A \"b\" é"#
            ),
            site,
        ),
        (
            r#"$host | $time_local $remote_addr $request_method $uri$is_args$args $status $bytes_sent $pid "$http_user_agent" $http_referer"#,
            format!(
                r#"a.test | {TIME} 192.0.2.7 GET {target} 200 512 7 "A \x22b\x22 \xC3\xA9" https://r.test/"#
            ),
            "://a.test",
        ),
        (
            r#"%a %{Host}i %D %t \"%r\" %>s %b \"%{Referer}i\" \"%{User-agent}i\""#,
            format!("192.0.2.7 a.test 17 {apache}"),
            "://a.test",
        ),
    ];
    let known = known.into_iter().map(|(text, site)| (None, text, site));
    known.chain(stated.map(|(template, text, site)| (Some(template), text, site))).collect()
}

/// A line with a prefix was once accepted with the wrong word as its address.
#[test]
fn every_layout_says_the_same_inside_every_wrapper() {
    let docker = |part: &str| json!({ "log": part, "stream": "stdout", "time": STAMP }).to_string();
    let wrappers: [&dyn Fn(&str) -> String; 11] = [
        &|line| format!("\u{feff}{line}\r"),
        &|line| docker(&format!("{line}\n")),
        &|line| {
            docker(&" ".repeat(16 << 10).chars().chain(line.chars().take(9)).collect::<String>())
                + "\n"
                + &docker(&format!("{}\n", &line[9..]))
        },
        &|line| format!("{STAMP} stdout F {line}"),
        &|line| {
            format!("{STAMP} stdout P {}\n{STAMP} stderr F \n{STAMP} stdout F {}", &line[..10], &line[10..])
        },
        &|line| format!("web-1  | {line}"),
        &|line| format!("\x1b[36mweb_1  |\x1b[0m {STAMP} {line}"),
        &|line| format!("{STAMP} {line}"),
        &|line| format!("[pod/web-5d/nginx] {line}"),
        &|line| format!("Mar  3 10:00:05 lon-1 starling[42]: {line}"),
        &|line| format!("2026-03-03T10:00:05+0000 lon-1 nginx: {line}"),
    ];
    for (template, text, site) in layouts() {
        for wrap in wrappers {
            let text = text.lines().map(wrap).collect::<Vec<_>>().join("\n");
            let [Ok(record)] = &read(template, &text)[..] else {
                panic!("{}: {:?}", text.trim(), read(template, &text))
            };
            assert_eq!(said(record), SAID, "{text}");
            assert_eq!(
                format!("{}://{}", record.get(Field::Scheme), record.get(Field::Host)),
                site,
                "{text}"
            );
        }
    }
}

#[test]
fn a_line_without_a_request_of_a_client_says_why() {
    let common = |start: &str, request: &str, end: &str| format!("{start} [{TIME}] \"{request}\" {end}");
    let own = r#"{"method":"GET","path":"/","status":200"#;
    for (line, why) in [
        (common("192.0.2.7 - -", r"\x16\x03\x01", "400 157"), "without a method"),
        (common("192.0.2.7 - -", "CONNECT a.test:443 HTTP/1.1", "400 157"), "without a method"),
        (common("192.0.2.7 - -", "GET / HTTP/1.1", "0.012 200"), "without a status"),
        (common("192.0.2.7 - -", "GET / HTTP/1.1", "200 0.012"), "with a size"),
        (common("10.0.0.1 192.0.2.7 - -", "GET / HTTP/1.1", "200 1"), "in no known layout"),
        (common("a b 192.0.2.7 - -", "GET / HTTP/1.1", "200 1"), "in no known layout"),
        ("2026/03/03 10:00:00 [error] 7#7: open() failed, request: \"GET / HTTP/1.1\"".into(), "in no known"),
        ("17 512".into(), "in no known layout"),
        (own.into(), "with incomplete"),
        (format!(r#"{own},"hop":"shield"}}"#), "passed on"),
        (format!(r#"{own},"ClientRequestSource":"edgeWorkerFetch"}}"#), "passed on"),
        (format!(r#"{own},"logger":"http.log.error"}}"#), "without a method"),
        (format!("{STAMP} n 192.0.2.7 200 GET a.test/ 5B 0.1ms miss reason=stale hop=owner"), "passed on"),
    ] {
        let found = read(None, &line);
        assert!(matches!(found[..], [Err(found)] if found.starts_with(why)), "{line}: {found:?}");
    }
}

#[test]
fn only_the_cache_results_of_a_node_count() {
    let cache = |line: &str| read(None, line).remove(0).unwrap().get(Field::Cache).to_owned();
    assert_eq!(cache(&format!("{STAMP} n 192.0.2.7 200 GET a.test/ 5B 0.1ms hit request_id=7")), "hit");
    assert_eq!(cache(r#"{"method":"GET","path":"/","status":200,"cache":"HIT"}"#), "");
}

#[test]
fn a_template_that_cannot_be_read_back_is_refused() {
    for (template, why) in
        [("${status} ${path}", "needs"), ("$request $status$pid", "separates"), ("${a", "no field")]
    {
        assert!(template.parse::<Template>().unwrap_err().contains(why), "{template}");
    }
}

proptest! {
    #[test]
    fn a_damaged_line_is_read_or_skipped(layout: prop::sample::Index, at: prop::sample::Index, noise in "[\\\\\"\\[\\] é\t%{|x:]{0,3}", cut: bool) {
        let (template, text, _) = layout.get(&layouts()).clone();
        let (start, end) = text.split_at(text.floor_char_boundary(at.index(text.len())));
        for record in read(template, &[start, &noise, if cut { "" } else { end }].concat()).into_iter().flatten() {
            prop_assert!(record.get(Field::Target).starts_with('/') && record.status >= 100);
        }
    }
}
