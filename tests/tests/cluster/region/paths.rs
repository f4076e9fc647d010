//! The transport between PoPs, as an operator sees it.

use starling_tests::{require, until};

use super::{doctor::diagnosis, roster::try_command, *};

#[tokio::test(flavor = "multi_thread")]
async fn pops_keep_tcp_warm_with_the_chosen_congestion_control_and_show_their_paths() {
    require("ss");
    let origin = VersionedOrigin::start().await;
    let mesh = Mesh::builder().origin(origin.origin.url()).pop("eu", "lon", 1).pop("eu", "ams", 1);
    // With a third node all are shields.
    let mesh = mesh.pop("eu", "par", 1);
    // Every kernel allows Reno.
    let mesh = mesh.args_of("ams-1", &["--set", "node.tcp_congestion=reno"]);
    let mesh = mesh.args_of("lon-1", &["--set", "node.tcp_congestion=unheard"]).start().await;
    mesh.converged().await;
    let (lon, ams) = (mesh.node("lon-1"), mesh.node("ams-1"));
    until("the spare connections are open", async || {
        let idle = lon.metrics().await.get("starling_peer_idle_connections", &[("peer", "ams-1")]);
        (idle >= Some(8.0)).then_some(()).ok_or(format!("{idle:?}"))
    })
    .await;
    let _client = ams.connect().await;
    for listener in [ams.mesh(), ams.http()] {
        let sockets = std::process::Command::new("ss").args(["-Hti", "src", &listener.to_string()]).output();
        let sockets = String::from_utf8(sockets.expect("ss runs").stdout).expect("text");
        assert!(sockets.contains("reno"), "{sockets}");
    }
    let (_, findings, _) = diagnosis(ams, "congestion").await;
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    assert_eq!(finding["nodes"], json!(["lon-1"]));

    for (route, at) in [("status", ""), ("peers", ""), ("mesh", "/nodes/1/report/status")] {
        let answer = lon.admin_json(&format!("/v1/{route}")).await;
        let paths = answer.pointer(&format!("{at}/paths")).and_then(|paths| paths.as_array());
        let path = paths.into_iter().flatten().find(|path| path["node"] == "ams-1");
        let path = path.unwrap_or_else(|| panic!("{answer}"));
        assert_eq!(path["fallback"], false);
        assert!(path["rtt_us"].is_u64() && path["loss_ratio"].is_number() && path["in_bytes_per_s"].is_u64());
    }
    let status = try_command(lon, &["status"]).await.stdout;
    assert!(status.contains("path    ams-1: ") && status.contains(" % loss, "), "{status}");
}
