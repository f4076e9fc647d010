//! Networks move to their fastest PoP, by the round trips of their own connections. Needs root.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use serde_json::json;
use starling_testbed::net::inside;
use starling_tests::{CertFiles, Cluster, H3Client, Reply, TestCa, mmdb, netns::Net, send};

use super::{
    resolver::{Resolver, ZONE, in_dns},
    *,
};

const HOST: &str = "www.cdn.example";
const POPS: [&str; 3] = ["ams", "lon", "nyc"];
const CLIENTS: [&str; 2] = ["quic", "tcp"];

#[tokio::test(flavor = "multi_thread")]
async fn networks_leave_the_nearest_pop_for_one_that_is_80_ms_faster() {
    networks_move(true).await;
}

async fn networks_move(has_file: bool) {
    let (net, dir, ca) = (
        Arc::new(Net::of_sites(&[&POPS[..], &CLIENTS].concat())),
        tempfile::tempdir().unwrap(),
        TestCa::new(),
    );
    let origin = TestOrigin::start_at(SocketAddr::new(net.host(), 0), |_| Reply::cacheable("x")).await;
    let CertFiles { cert, key } = ca.issue(dir.path(), "edge", &[HOST]);
    let mut mesh = Mesh::builder()
        .net(&net)
        .cluster(&Arc::new(Cluster::init().await))
        .origin(origin.url())
        .args(&["--https", "0.0.0.0:443", "--cert", cert.to_str().unwrap(), "--key", key.to_str().unwrap()])
        .toml("[anycast]\nqueue_ms = '10s'\n");
    for pop in POPS {
        let keys = format!("[[anycast.pops]]\npop = '{pop}'\nipv4 = ['{}']\n", net.site(pop).address);
        mesh = mesh.pop("all", pop, 1).toml(&keys);
    }
    if has_file {
        let (file, oxford) =
            (dir.path().join("places.mmdb"), json!({ "location": { "latitude": 51.8, "longitude": -1.3 } }));
        std::fs::write(&file, mmdb::database([(net.host(), 16, oxford)])).unwrap();
        mesh = mesh.toml(&format!("[geo]\nfiles = [{file:?}]\n"));
    }
    // The other nodes serve no DNS, and still report their clients.
    let mesh = mesh.toml_of("lon-1", &format!("[dns]\nlisten = ['0.0.0.0:53']\n{ZONE}")).start().await;
    let server = mesh.node("lon-1");
    in_dns(server, 3).await;
    let why = async |client: &str| {
        server.admin_json(&format!("/v1/dns/why?client={}", net.site(client).address)).await
    };

    let mut fastest = Vec::new();
    for client in CLIENTS {
        let before = why(client).await;
        assert_eq!(before["reason"], if has_file { "distance" } else { "weight" }, "{before:#}");
        let last = POPS.into_iter().find(|pop| before["pops"][2]["name"] == format!("all/{pop}")).unwrap();
        for pop in POPS {
            net.delay(client, pop, if pop == last { 15.0 } else { 95.0 }).await;
        }
        fastest.push((client, last));
    }
    let resolvers = [
        Resolver::at((server.http().ip(), 53).into()).await,
        Resolver::at((server.http().ip(), 53).into()).await,
    ];
    let ports: Vec<_> = mesh.running().map(Node::http).collect();
    std::thread::scope(|scope| {
        for (&(client, pop), resolver) in fastest.iter().zip(&resolvers) {
            let (place, wanted, ca, ports) = (net.site(client), net.site(pop).address, &ca, &ports);
            let visit_all = move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                let once = |_| {
                    runtime.block_on(visit(resolver, place.address, ports, (client == "quic").then_some(ca)))
                };
                (0..300).map(once).map(|address| address == wanted).collect::<Vec<_>>()
            };
            scope.spawn(move || {
                let visits = inside(&place.namespace, visit_all).unwrap();
                println!(
                    "{client} moves after {:?} connections",
                    visits.windows(2).position(|two| two == [true; 2])
                );
                assert!(
                    visits[200..].iter().filter(|is_there| **is_there).count() >= 95,
                    "{client}: {visits:?}"
                );
            });
        }
    });
    for (client, pop) in fastest {
        let after = why(client).await;
        assert!(after["reason"] == "round_trip" && after["pop"] == format!("all/{pop}"), "{after:#}");
    }
    assert!(server.metrics().await.get("starling_dns_choices_total", &[("reason", "trial")]) >= Some(6.0));
}

/// Resolves the host, and fetches a page over a new connection.
async fn visit(resolver: &Resolver, client: IpAddr, ports: &[SocketAddr], quic: Option<&TestCa>) -> IpAddr {
    let (address, _) = resolver.resolve("www", Some(client)).await.expect("the name has an address");
    if let Some(ca) = quic {
        H3Client::connect(ca, (address, 443).into(), HOST).await.unwrap().get("/").await.unwrap();
    } else {
        send(*ports.iter().find(|port| port.ip() == address).unwrap(), Request::get("/"))
            .await
            .expect_status(200);
    }
    address
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn networks_find_their_fastest_pop_without_a_geoip_file() {
        networks_move(false).await;
    }
}
