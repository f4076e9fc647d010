//! Sets, matches and exclusions in a mesh.

use starling_tests::readers;
use starling_tests::{Mesh, until};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_set_and_the_suggested_exclusions_reach_all_nodes_and_survive_restarts() {
    let (origin, dir) = (origin().await, tempfile::tempdir().unwrap());
    let waf = "rules = 'crs'\nmode = 'block'\n[[services.rules]]\nwhen = 'ip.src in {192.0.2.0/25}'\nwaf = 'detect'";
    let builder = Mesh::builder().patient().args(&["--set", "node.trusted_proxies=127.0.0.1"]);
    let mut mesh =
        builder.pop("eu", "lon", 2).node("ams-1", "eu", "ams").toml(&file(&origin, waf)).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let nodes @ [a, b, far] = ["lon-1", "lon-2", "ams-1"].map(|name| mesh.node(name));
    let path = |name: &str| dir.path().join(name).display().to_string();

    a.send(get("/cached")).await.expect_status(503);
    assert!(a.admin_json("/v1/status").await["problems"].to_string().contains("lacks the WAF rules crs"));
    for (rules, reason) in [(CRS, "names no files"), ("crs", "the mesh has no set")] {
        let definition =
            format!("hosts = ['a.example']\norigins = ['{}']\nwaf.rules = '{rules}'", origin.url());
        std::fs::write(path("other.toml"), definition).unwrap();
        refused(a, &["services", "set", "other", &path("other.toml")], reason).await;
    }

    let set = copy_set(dir.path());
    shell(dir.path(), "tar --format=pax -czf crs.tar.gz crs; rm crs/rules/*-94[12]-*.conf");
    command(far, &["waf", "rules", "set", "crs", &path("crs.tar.gz")]).await;
    refused(a, &["waf", "rules", "set", "crs", &set], "self-test").await;
    refused(a, &["waf", "rules", "set", "crs", &path("other.toml")], "archive").await;
    refused(a, &["waf", "rules", "delete", "crs"], "uses this set").await;
    assert!(command(b, &["waf", "rules"]).await.contains("OWASP_CRS/"));
    let mut inspections = 0.0;
    for (number, node) in nodes.iter().enumerate() {
        node.send(get(&format!("/cached?{number}"))).await.expect_status(200);
        node.send(get(&format!("/?id={INJECTION}"))).await.expect_status(403);
    }
    for node in nodes {
        inspections +=
            node.metrics().await.get("starling_waf_requests_total", &[("result", "passed")]).unwrap();
    }
    assert_eq!(inspections, 3.0, "neither the owner nor the shield inspects a request again");

    let (markup, attack) = (format!("text={MARKUP}"), format!("id={INJECTION}"));
    for (user, node) in nodes.iter().enumerate() {
        assert_eq!(edit(node, user, &markup).await, 200);
        // Each scanner poses as a user, and all try the same parameter.
        assert_eq!(edit(node, 100 + user, &attack).await, 200);
        let again = post("/edit", &attack).header("x-forwarded-for", &format!("192.0.2.{}", 100 + user));
        node.send(again.header("cookie", "id=1")).await.expect_status(200);
    }
    assert_eq!(edit(a, 200, &markup).await, 403);
    let suggested = command(b, &["waf", "suggest", "--apply"]).await;
    assert!(suggested.contains("3 ordinary clients; this exclusion alone frees 4"), "{suggested}");
    for start in
        [String::new(), format!("{}waf = {{ rules = 'crs' }}\n", readers::SERVICE_FILE.replace("www", "new"))]
    {
        assert_eq!(readers::refusals(b, &(start + &suggested)).await, [""; 0]);
    }
    let table: toml::Table = suggested.parse().expect("the output is TOML");
    let [exclusion] = &table["services"]["waf"]["exclusions"].as_array().unwrap()[..] else {
        panic!("{suggested}")
    };
    assert_eq!((exclusion["path"].as_str(), exclusion["parameter"].as_str()), (Some("/edit"), Some("text")));
    assert!(!command(far, &["waf", "suggest"]).await.contains("[["));
    refused(a, &["waf", "exclusions", "add", "site", "--rule", "94210"], "no rule 94210").await;
    assert!(command(a, &["audit"]).await.contains("set waf rules"));

    mesh.restart("lon-2").await;
    mesh.join("ams-2", "eu", "ams", "lon-1").await;
    let late = mesh.node("ams-2");
    let is_served =
        async || Some(edit_status(late, &markup).await).filter(|found| *found == 200).ok_or_else(String::new);
    until("the new node has the set and the exclusion", is_served).await;
    for node in mesh.running() {
        assert_eq!((edit_status(node, &markup).await, edit_status(node, &attack).await), (200, 403));
    }
}

async fn edit_status(node: &Node, form: &str) -> u16 {
    node.send(post("/edit", form)).await.status
}

/// The two regions run in turn, so neither knows of the other's change.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_set_stays_while_a_service_names_it() {
    let (origin, dir) = (origin().await, tempfile::tempdir().unwrap());
    let mut mesh = Mesh::builder().patient().pop("eu", "lon", 1).pop("us", "nyc", 1).start().await;
    mesh.converged().await;
    command(mesh.node("lon-1"), &["waf", "rules", "set", "crs", &copy_set(dir.path())]).await;
    mesh.stop("nyc-1").await;
    command(mesh.node("lon-1"), &["waf", "rules", "delete", "crs"]).await;
    mesh.stop("lon-1").await;
    mesh.restart("nyc-1").await;
    mesh.led("us", 1).await;
    let path = dir.path().join("site.toml").display().to_string();
    std::fs::write(&path, file(&origin, "rules = 'crs'\nmode = 'block'")).unwrap();
    command(mesh.node("nyc-1"), &["services", "set", "site", &path]).await;
    mesh.restart("lon-1").await;
    mesh.converged().await;
    for node in mesh.running() {
        until("the node has both changes", async || {
            let status = node.admin_get("/v1/status").await.text();
            let has_service = node.admin_get("/v1/services/site").await.status == 200;
            if has_service && status.contains("DeletedButNamed") { Ok(()) } else { Err(status) }
        })
        .await;
        node.send(get("/")).await.expect_status(200);
        node.send(get(&format!("/?id={INJECTION}"))).await.expect_status(403);
    }
    command(mesh.node("lon-1"), &["services", "delete", "site"]).await;
    assert_eq!(mesh.node("lon-1").admin_json("/v1/waf").await["sets"], serde_json::json!([]));
}
