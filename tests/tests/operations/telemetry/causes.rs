//! One cause gives one message: in the status, in `doctor` and on the site's page.

use futures_util::future::join_all;
use serde_json::json;
use starling_tests::{CertFiles, Request, TestCa, send};
use tokio::net::TcpSocket;

use super::*;

/// A site with a fault, and all that is said about it. All sites share a node, so none may hide the messages of another.
struct Case {
    site: &'static str,
    keys: &'static str,
    /// The codes in the status.
    problems: &'static [&'static str],
    /// A part of each finding of `doctor`.
    findings: &'static [&'static str],
    /// The causes in `/v1/service-health`.
    health: &'static [&'static str],
}

const CASES: &[Case] = &[
    Case {
        site: "refusing",
        keys: "origins = ['CLOSED']",
        problems: &[],
        findings: &["Connection refused"],
        health: &["origin"],
    },
    Case {
        site: "erring",
        keys: "origins = ['ORIGIN/broken']",
        problems: &[],
        findings: &["answers 500"],
        health: &[],
    },
    Case {
        site: "unhealthy",
        keys: "origins = ['ORIGIN/broken']\nhealth = { interval_ms = 200 }",
        problems: &[],
        findings: &["last failed"],
        health: &["origin"],
    },
    Case {
        site: "uncertified",
        keys: "origins = ['ORIGIN']\nhttps = 'redirect'",
        problems: &["CertificateMissing"],
        findings: &["no certificate"],
        health: &["certificate"],
    },
    Case {
        site: "unconnected",
        keys: "origins = ['connector://office']",
        problems: &["ConnectorAway"],
        findings: &["the connector office"],
        health: &["origin"],
    },
    Case {
        site: "limited",
        keys: "origins = ['ORIGIN']",
        problems: &["MonthlyLimitReached"],
        findings: &["this month"],
        health: &[],
    },
    Case {
        site: "maintained",
        keys: "origins = ['ORIGIN']\nmaintenance = true",
        problems: &["ServiceInMaintenance"],
        findings: &["in maintenance"],
        health: &["maintenance"],
    },
    // These are two causes, since the origin that refuses sends no 500.
    Case {
        site: "twofold",
        keys: "origins = ['CLOSED', { url = 'ORIGIN/broken', priority = 1 }]",
        problems: &[],
        findings: &["Connection refused", "answers 500"],
        health: &["origin"],
    },
];

/// One member of each item that contains these words.
fn about(words: &str, list: &Value, pointer: &str) -> Vec<String> {
    let own = list.as_array().unwrap().iter().filter(|item| item.to_string().contains(words));
    own.map(|item| item.pointer(pointer).unwrap().to_string()).collect()
}

/// Twenty visitors ask each site at once.
async fn visit_all(node: &Node) {
    let visit = |case: &Case| node.send(Request::get("/").host(&format!("{}.test", case.site)));
    join_all(CASES.iter().flat_map(|case| [case; 20]).map(visit)).await;
}

async fn start(origin: &TestOrigin, closed: &TcpSocket, dir: &std::path::Path) -> Node {
    let closed = format!("http://{}", closed.local_addr().unwrap());
    let mut toml = String::new();
    for Case { site, keys, .. } in CASES {
        let keys = keys.replace("CLOSED", &closed).replace("ORIGIN", &origin.url());
        toml += &format!("[[services]]\nname = '{site}'\nhosts = ['{site}.test']\n{keys}\n");
    }
    let certified = CASES.iter().filter(|case| case.site != "uncertified");
    let hosts = Vec::from_iter(certified.map(|case| format!("{}.test", case.site)));
    let files = TestCa::new().issue(dir, "sites", &Vec::from_iter(hosts.iter().map(String::as_str)));
    let node = Node::builder().toml(&toml).certificate(&files).start().await;

    let created =
        starling(&["connectors", "create", "office", "--service=unconnected", "--admin", &node.admin_url()])
            .await;
    assert_eq!(created.code, Some(0), "{created:?}");
    let grant = Request::new("PUT", "/v1/services/limited/grant").header("content-type", "application/json");
    let shares = json!({ "shares": { "monthly_requests_max": 1 } });
    send(node.admin(), grant.body(shares.to_string())).await.expect_status(200);
    node
}

/// Visits the sites until a list of the API has what each case expects in it.
async fn visit_until(node: &Node, path: &str, member: &str, expected: fn(&Case) -> &[&str]) {
    until(path, async || {
        visit_all(node).await;
        let list = node.admin_json(path).await[member].take();
        let is_complete = |case: &Case| {
            expected(case).iter().all(|part| about(case.site, &list, "").concat().contains(part))
        };
        if CASES.iter().all(is_complete) { Ok(()) } else { Err(format!("{list:#}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cause_gives_one_message_and_hides_no_other() {
    let origin = origin().await;
    let dir = tempfile::tempdir().unwrap();
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let node = start(&origin, &closed, dir.path()).await;

    visit_until(&node, "/v1/status", "diagnosis", |case| case.problems).await;
    visit_until(&node, "/v1/service-health", "services", |case| case.health).await;

    let status = node.admin_json("/v1/status").await;
    let mut doctor = node.admin_json("/v1/doctor").await;
    // The node does not know the authority of this test.
    doctor["findings"]
        .as_array_mut()
        .unwrap()
        .retain(|finding| !finding.to_string().contains("is not trusted"));
    let mut wrong = Vec::new();
    for case in CASES {
        let site = case.site;
        let health = node.admin_json(&format!("/v1/service-health?service={site}")).await;
        for (place, found, expected) in [
            ("status", about(site, &status["diagnosis"], "/code"), case.problems),
            ("doctor", about(site, &doctor["findings"], "/problem"), case.findings),
            ("health", about("", &health["services"][0]["problems"], "/cause"), case.health),
        ] {
            if found.len() != expected.len() || !expected.iter().all(|part| found.concat().contains(part)) {
                wrong.push(format!("{site} in {place}: expected {expected:?}, found {}", found.join(", ")));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn a_node_without_any_certificate_says_so_once() {
    let origin = origin().await;
    for keys in ["", "https = 'redirect'"] {
        let toml = format!(
            "[node]\nhttps = ['127.0.0.1:0']\n\
             [[services]]\nname = 'shop'\nhosts = ['shop.test']\norigins = ['{}']\n{keys}",
            origin.url()
        );
        let node = Node::builder().toml(toml).start().await;
        problem(&node, "no certificate").await;
        for (path, member) in [("/v1/doctor", "findings"), ("/v1/status", "diagnosis")] {
            let messages = about("no certificate", &node.admin_json(path).await[member], "");
            assert_eq!(messages.len(), 1, "{keys}: {messages:#?}");
        }
    }
}

#[tokio::test]
async fn an_expired_certificate_explains_only_the_requests_for_its_hosts() {
    let origin = origin().await;
    let dir = tempfile::tempdir().unwrap();
    let sites = [("shop", "www.shop.test"), ("blog", "*.blog.test")];
    let mut toml = "[node]\nhttps = ['127.0.0.1:0']\n".to_owned();
    for (site, name) in sites {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new([format!("{site}.test"), name.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        let file = dir.path().join(site);
        let files = CertFiles { cert: file.with_extension("pem"), key: file.with_extension("key") };
        std::fs::write(&files.cert, params.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        toml += &format!("[[certificates]]\ncert_file = {:?}\nkey_file = {:?}\n", files.cert, files.key);
        toml += &format!(
            "[[services]]\nname = '{site}'\nhosts = ['www.{site}.test']\norigins = ['{}']\n",
            origin.url()
        );
    }
    let node = Node::builder().toml(toml).start().await;

    let findings = node.admin_json("/v1/doctor").await["findings"].take();
    for (site, _) in sites {
        let problems = about(&format!("https://www.{site}.test"), &findings, "/problem");
        assert!(
            matches!(&problems[..], [one] if one.contains(&format!("{site}.pem has expired"))),
            "{findings:#}"
        );
    }
}
