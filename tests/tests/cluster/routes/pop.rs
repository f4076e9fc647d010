//! In a PoP, one node decides and all announce alike. The decision survives that node's death.

use starling_tests::{MeshBuilder, Reply};

use super::*;

/// Two nodes of one PoP with deliberately different settings, which reveal the deciding node.
fn pair(one: &Router, two: &Router, origin: &TestOrigin) -> MeshBuilder {
    let by_hand = |med: u32| format!("[[anycast.overrides]]\nmed = {med}\nforce = true\n");
    Mesh::builder()
        .node("lon-1", "eu", "lon")
        .node("lon-2", "eu", "lon")
        .node("ams-1", "eu", "ams")
        .origin(origin.url())
        .toml(&anycast(""))
        .toml_of("lon-1", &(bgp(one) + &by_hand(1)))
        .toml_of("lon-2", &(bgp(two) + &by_hand(2)))
}

/// The deciding node, once these nodes agree.
async fn decider(mesh: &Mesh, names: &[&str]) -> String {
    until("they agree who decides", async || {
        let mut said = Vec::new();
        for name in names {
            said.push(routes(mesh.node(name), "who decides", |_| true).await["decider"].clone());
        }
        match said[0].as_str() {
            Some(name) if said.iter().all(|other| *other == said[0]) => Ok(name.to_owned()),
            _ => Err(format!("{said:?}")),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_a_pop_announce_what_one_of_them_decides_and_another_goes_on_when_it_dies() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let (one, two) = (Router::start(64500).await, Router::start(64500).await);
    let mut mesh = pair(&one, &two, &origin).start().await;
    settled(&mesh, "lon-1").await;
    settled(&mesh, "lon-2").await;
    let first = decider(&mesh, &["lon-1", "lon-2"]).await;
    let (other, med) = if first == "lon-1" { ("lon-2", 1) } else { ("lon-1", 2) };
    let (routers, theirs) = ([&one, &two], if first == "lon-1" { (&one, &two) } else { (&two, &one) });
    for router in routers {
        router.has(PREFIX, |route| route.med == Some(med)).await;
    }
    assert_eq!(decider(&mesh, &["ams-1"]).await, "ams-1", "another PoP decides for itself");

    // The surviving node continues the PoP's drain.
    assert_eq!(ask(mesh.node(other), &["drain", "--pop", "--wait"]).await.code, DONE);
    theirs.1.has_not(PREFIX).await;
    theirs.1.has_not(PREFIX_V6).await;
    theirs.1.note("the decider dies");
    mesh.kill9(&first).await;
    theirs.0.until("the end of the connection", |heard| heard.contains(&Incoming::Down)).await;
    let alone = routes(mesh.node(other), "that it decides", |routes| routes["decider"] == other).await;
    assert_eq!(alone["drain_pop"]["state"], "drained");
    assert_eq!(reason(&alone, PREFIX), "withdrawn: the PoP is drained");
    let told = theirs.1.received();
    let note = place(&told, "the note", |heard| matches!(heard, Incoming::Note(_)));
    assert_eq!(told[note..].len(), 1, "nothing new is said: {told:#?}");
    assert_eq!(ask(mesh.node(other), &["undrain", "--pop"]).await.code, DONE);
    // The survivor's own settings apply now.
    theirs.1.has(PREFIX, |route| route.med == Some(3 - med)).await;

    mesh.restart(&first).await;
    mesh.settled().await;
    for router in routers {
        router.has(PREFIX, |route| route.med == Some(med)).await;
    }
    for name in ["lon-1", "lon-2"] {
        routes(mesh.node(name), "that the first decides again", |routes| routes["decider"] == first).await;
    }
}
