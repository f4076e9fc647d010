//! Services: which host goes where, who the client is, and what the status shows.

use starling_tests::{Node, Reply, Request, TestOrigin};

use super::{HOST, get, get_with, site_with};

async fn echo() -> TestOrigin {
    TestOrigin::start(|request| Reply::cacheable(request.target.clone())).await
}

fn service(name: &str, host: &str, origin: &TestOrigin, more: &str) -> String {
    format!(
        "[[services]]\nname = \"{name}\"\nhosts = [\"{host}\"]\norigins = [\"{}\"]\n{more}\n",
        origin.url()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn each_host_goes_to_its_own_origin() {
    let (one, two, rest) = (echo().await, echo().await, echo().await);
    let toml = [
        service("one", "one.example.org", &one, ""),
        service("two", "*.two.example.org", &two, ""),
        service("rest", "*", &rest, ""),
    ];
    let node = Node::builder().toml(toml.concat()).start().await;
    for (host, origin) in [
        ("one.example.org", &one),
        ("ONE.example.org", &one),
        ("one.example.org:80", &one),
        ("a.two.example.org", &two),
        ("elsewhere.example.net", &rest),
    ] {
        let before = origin.total();
        let target = format!("/{}", host.replace([':', '.'], "-"));
        node.get_with(&target, &[("host", host)]).await.expect_status(200);
        assert_eq!(origin.total(), before + 1, "{host}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_origin_is_passed_over() {
    let alive = echo().await;
    let dead = TestOrigin::start(|_| Reply::new(200)).await;
    let toml = format!(
        "[[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [\"{}\", \"{}\"]\n",
        dead.url(),
        alive.url()
    );
    dead.stop().await;
    let node = Node::builder().toml(toml).start().await;
    for number in 0..10 {
        node.get_with(&format!("/{number}"), &[("host", HOST)]).await.expect_status(200);
    }
    assert_eq!(alive.total(), 10);
}

/// Regression: behind a load balancer all visitors had its address, and an HTTPS-only site redirected forever.
#[tokio::test(flavor = "multi_thread")]
async fn a_trusted_proxy_supplies_the_client_address_and_scheme() {
    let origin = TestOrigin::start(|request| {
        let told = |name| request.header(name).unwrap_or("nothing").to_owned();
        Reply::cacheable(format!("{} {}", told("x-forwarded-proto"), told("x-forwarded-for")))
    })
    .await;
    let toml = format!(
        "[node]\ntrusted_proxies = [\"127.0.0.1\"]\n\
         [[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [\"{}\"]\n",
        origin.url()
    );
    let node = Node::builder().toml(toml).start().await;
    let visitor = ("x-forwarded-for", "6.6.6.6, 198.51.100.7");
    let https = get_with(&node, "/", &[visitor, ("x-forwarded-proto", "https")]).await;
    assert_eq!(https.text(), "https 198.51.100.7");
    let http = get_with(&node, "/", &[visitor, ("x-forwarded-proto", "http")]).await;
    assert_eq!(http.text(), "http 198.51.100.7", "what goes to the one scheme is not for the other");
}

#[tokio::test]
async fn a_token_for_one_service_does_not_see_the_problems_of_another() {
    let toml = "[[services]]\nname = \"shop\"\nhosts = [\"shop.test\"]\norigins = [\"http://127.0.0.1:1\"]\n\
                [[services]]\nname = \"other\"\nhosts = [\"other.test\"]\norigins = [\"http://127.0.0.1:1\"]\nhttps = \"redirect\"\n\
                [[admin.tokens]]\nname = \"shop\"\ntoken = \"a-long-secret-of-shop\"\nscopes = [\"read\"]\nservices = [\"shop\"]\n\
                [[admin.tokens]]\nname = \"all\"\ntoken = \"a-long-secret-of-all\"\nscopes = [\"read\"]\n";
    let node = Node::builder().toml(toml).start().await;
    for (token, sees_other) in [("shop", false), ("all", true)] {
        let bearer = format!("Bearer a-long-secret-of-{token}");
        let status =
            starling_tests::get(&format!("{}/v1/status", node.admin_url()), &[("authorization", &bearer)])
                .await;
        assert_eq!(status.expect_status(200).text().contains("other"), sees_other, "{token}");
    }
}

#[tokio::test]
async fn maintenance_stops_visitors_but_neither_staff_nor_purges() {
    for (staff, status) in [("192.0.2.0/24", 503), ("127.0.0.1", 200)] {
        let keys =
            format!("maintenance = true\nmaintenance_allow = [{staff:?}]\npurge_from = [\"127.0.0.1\"]");
        let (origin, node) = site_with(&keys, |_| Reply::cacheable("a")).await;
        let response = get(&node, "/").await.expect_status(status);
        assert_eq!(
            (response.header("retry-after").is_some(), origin.total() == 0),
            (status == 503, status == 503)
        );
        node.send(Request::new("PURGE", "/")).await.expect_status(200);
        assert!(node.admin_json("/v1/status").await["problems"].to_string().contains("is in maintenance"));
        assert_eq!(node.metrics().await.get("starling_services_in_maintenance", &[]), Some(1.0));
    }
}
