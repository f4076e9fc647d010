//! What an editor may write into a service.

use super::*;

#[tokio::test]
async fn an_editor_changes_one_service_and_reaches_nothing_beyond_it() {
    let own = TestOrigin::start(|_: &Received| Reply::cacheable("shop")).await;
    let other = TestOrigin::start(|_: &Received| Reply::cacheable("S3CRET")).await;
    let (url, address) = (other.url(), other.address());
    let file = format!(
        "[[services]]\nname = 'payroll'\nhosts = ['payroll.test', '*.staff.test']\norigins = ['{url}']\n\
         origin.host_header = 'inner.test'\n[[services]]\nname = 'shop'\nhosts = ['shop.test']\norigins = ['{url}']"
    );
    let node = Node::builder().toml(file).start().await;
    let with_host = |host: &str| format!("hosts = ['shop.test', '{host}']\norigins = ['{}']\n", own.url());
    let base = with_host("www.shop.test");
    set(&node, "", "shop", &base.replace(&own.url(), &url)).await.expect_status(200);
    set(&node, "", "shop", &base).await.expect_status(200);
    let token = sign_in(&node, "edit", Some("shop")).await;
    let post = async |path: &str, body| call(&node, &token, "POST", path, body).await;

    let hosts = ["PAYROLL.test", "a.b.staff.test", "inner.test", "*", "*.test", "localhost", "127.0.0.1"];
    let additions = [
        format!("routes = [{{ path = '/a', origins = ['{url}'] }}]"),
        format!("rules = [{{ origins = ['https://localhost:{}'], origin.sni = 'origin' }}]", address.port()),
        format!("rules = [{{ forward_auth.url = '{url}' }}]"),
        format!("origin.follow_redirects = ['{address}']"),
        format!(
            "steering.cdns = [{{ name = 'own', url = '{url}' }}, {{ name = 'b', cname = 'localhost', url = '{url}' }}]"
        ),
        "origin.host_header = 'payroll.test'".to_owned(),
        "purge_ids = ['payroll.test']".to_owned(),
        "rules = [{ when = 'ip.src in $staff', respond = 204 }]".to_owned(),
        "rules = [{ limit = { requests = 1, penalty = '1h', list = 'staff' } }]".to_owned(),
    ];
    for definition in hosts.map(with_host).into_iter().chain(additions.map(|keys| base.clone() + &keys)) {
        let staged =
            post("/v1/services/shop/staged", json!({ "definition": definition, "pop": "any" })).await;
        for answer in [staged, set(&node, &token, "shop", &definition).await] {
            assert_eq!(answer.status, 403, "{definition}: {}", answer.text());
        }
    }
    let secret = node.dir().join("secret");
    std::fs::write(&secret, "S3CRET-of-the-node").unwrap();
    for keys in [
        "error_pages = [{ file = 'FILE' }]",
        "origin.ca_file = 'FILE'",
        "origin.client_cert_file = 'FILE'",
        "waf.rules = 'FILE'",
        "rules = [{ origins = ['unix:FILE'] }]",
        "rules = [{ basic_auth.file = 'FILE' }]",
        "rules = [{ signed.keys = [{ id = 'a', key_file = 'FILE' }] }]",
    ] {
        let definition = base.clone() + &keys.replace("FILE", secret.to_str().unwrap());
        assert!(!set(&node, &token, "shop", &definition).await.expect_status(422).text().contains("S3CRET"));
    }
    for (path, body) in [
        ("/v1/services/shop/rollback", json!({ "version": 0 })),
        ("/v1/services/shop/rollback", json!({ "version": 1 })),
        ("/v1/purge", json!({ "urls": ["payroll.test/"] })),
        ("/v1/buckets/payroll+functions/missing", json!({ "blocks": [] })),
        ("/v1/buckets/shop+functions/rollback", json!({})),
        ("/v1/why", json!({ "url": "payroll.test/" })),
    ] {
        post(path, body).await.expect_status(403);
    }

    own.answer(|_: &Received| {
        let page = "shop<esi:include src='http://payroll.test/' onerror='continue'/>";
        Reply::cacheable(page).header("content-type", "text/html")
    });
    set(&node, &token, "shop", &with_host("new.test")).await.expect_status(403);
    let domains = json!({ "domains": ["shop.test", "new.test"] });
    call(&node, "", "PUT", "/v1/services/shop/grant", domains).await.expect_status(200);
    set(&node, &token, "shop", &(with_host("new.test") + "esi = true")).await.expect_status(200);
    assert_eq!(node.send(Request::get("/").host("new.test")).await.text(), "shop");
    post("/v1/services/shop/rollback", json!({})).await.expect_status(200);
    post("/v1/buckets/shop+functions/missing", json!({ "blocks": [] })).await.expect_status(200);
    let script = format!(
        "export default {{ fetch: () => fetch('{url}').catch((error) => new Response(error.message)) }}"
    );
    for (when, status) in [("ip.src in $staff", 403), ("true", 200)] {
        let function = json!({ "script": script, "when": when });
        call(&node, &token, "PUT", "/v1/functions/shop/a", function).await.expect_status(status);
    }
    assert!(
        node.send(Request::get("/").host("shop.test")).await.text().contains("outside the grant of shop")
    );
    assert_eq!(other.total(), 0);
}
