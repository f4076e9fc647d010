//! One cause gives one message.

use tokio::net::{TcpSocket, TcpStream};

use super::*;

async fn health_becomes(node: &Node, state: &str) -> Value {
    until(&format!("the site is {state}"), async || {
        let site = node.admin_json("/v1/service-health?service=shop").await["services"][0].take();
        if site["state"] == state { Ok(site) } else { Err(site.to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_origin_is_one_message_everywhere_until_any_node_gets_a_response() {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let shop = format!(
        "[[services]]\nname = 'shop'\nhosts = ['shop.test', 'old.test']\norigins = ['http://{}']\n\
         rules = [{{ when = 'http.host eq \"old.test\"', redirect = 'http://shop.test/' }}, {{ bypass = true }}]",
        closed.local_addr().unwrap()
    );
    let mesh = three_pops().patient().toml(&shop).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let visit_until = async |node: &str, wanted: u16| {
        until(&format!("{node} answers {wanted}"), async || {
            let status = mesh.node(node).send(Request::get("/").host("shop.test")).await.status;
            if status == wanted { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    };

    // The circuit opens at one node, and the one that is asked has never tried the origin.
    visit_until("fra-1", 503).await;
    let lon = mesh.node("lon-1");
    let problems = health_becomes(lon, "broken").await["problems"].take();
    let results = lon.admin_json("/v1/services/shop/check").await["results"].take();
    let mut findings = lon.admin_json("/v1/doctor").await["findings"].take();
    findings
        .as_array_mut()
        .unwrap()
        .retain(|finding| finding["check"] == "origins" || finding["check"] == "requests");
    for list in [&results, &findings, &problems] {
        assert_eq!(list.as_array().unwrap().len(), 1, "{list:#}");
    }
    for text in [&problems, &findings, &lon.admin_json("/v1/status").await].map(Value::to_string) {
        assert!(text.contains("Connection refused") && !text.contains("os error"), "{text}");
    }

    let listener = closed.listen(8).unwrap();
    let address = origin.address();
    tokio::spawn(async move {
        while let Ok((mut node, _)) = listener.accept().await {
            let mut origin = TcpStream::connect(address).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut node, &mut origin).await });
        }
    });
    visit_until("ams-1", 200).await;
    health_becomes(lon, "ok").await;
}
