//! Origins whose names are deleted, or cannot be resolved.

use std::{fs, net::Ipv4Addr};

use starling_tests::{TestCa, TestOrigin, require};
use tempfile::TempDir;
use tokio::{net::UdpSocket, sync::watch};
use tokio_util::task::AbortOnDropHandle;

use super::*;

/// What a name server says about every name.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Zone {
    Loopback,
    NoSuchName,
    NoData,
    ServerFailure,
}

struct NameServer {
    zone: watch::Sender<Zone>,
    dir: TempDir,
    _task: AbortOnDropHandle<()>,
}

impl NameServer {
    async fn start() -> Self {
        require("namespaces");
        // The port is fixed, so each server has its own address of the loopback network.
        let [high, low] = rand::random::<[u8; 2]>();
        let address = Ipv4Addr::new(127, 154, high, low);
        let socket = UdpSocket::bind((address, 53)).await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("resolv.conf"), format!("nameserver {address}\nsearch corp.test\n"))
            .unwrap();

        let (zone, current) = watch::channel(Zone::Loopback);
        let task = tokio::spawn(async move {
            let mut query = [0; 512];
            while let Ok((bytes, from)) = socket.recv_from(&mut query).await {
                let reply = reply(&query[..bytes], *current.borrow());
                socket.send_to(&reply, from).await.unwrap();
            }
        });
        Self { zone, dir, _task: AbortOnDropHandle::new(task) }
    }

    /// A node that asks only this server.
    async fn node(&self, keys: &str) -> Node {
        let file = self.dir.path().join("resolv.conf");
        let script = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";
        let wrapper = ["unshare", "--mount", "sh", "-c", script, file.to_str().unwrap()];
        Node::builder().under(&wrapper).toml(service(keys)).start().await
    }
}

/// RFC 1035 section 4.1. An address has a TTL of one second.
fn reply(query: &[u8], zone: Zone) -> Vec<u8> {
    let name_end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap();
    let has_record = zone == Zone::Loopback && query[name_end + 1..name_end + 3] == [0, 1];
    let code = match zone {
        Zone::Loopback | Zone::NoData => 0,
        Zone::ServerFailure => 2,
        Zone::NoSuchName => 3,
    };
    let mut reply = query[..name_end + 5].to_vec();
    reply[2..12].copy_from_slice(&[0x81, 0x80 | code, 0, 1, 0, has_record.into(), 0, 0, 0, 0]);
    if has_record {
        reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, 1]);
    }
    reply
}

/// The server at the name's address keeps listening, and keeps its connections open, as a stranger would.
async fn assert_forgets(zone: Zone, names: &NameServer, node: &Node, origin: &TestOrigin) {
    assert_eq!(send(node, "GET", "/stored").await.text(), "page");

    names.zone.send_replace(zone);
    let status = has_problems(node, &["OriginNameGone"]).await;
    let asked = origin.total();
    assert_eq!(send(node, "GET", "/stored").await.expect_status(200).text(), "page");
    send(node, "GET", "/new").await.expect_status(502);
    send(node, "POST", "/form").await.expect_status(502);
    assert_doctor_names(node, "the name does not exist").await;
    assert_eq!(origin.total(), asked, "{status}");
    assert!(node.stderr().contains("the name of an origin does not resolve"));

    names.zone.send_replace(Zone::Loopback);
    // The node asks every second. This request waits for a lookup that may have begun before the name returned.
    send(node, "GET", "/first").await;
    send(node, "GET", "/new").await.expect_status(200);
    has_problems(node, &[]).await;
}

#[tokio::test]
async fn a_deleted_name_gets_no_request_until_it_returns() {
    let (names, origin) = (NameServer::start().await, TestOrigin::start(|_| fallback("page")).await);
    let node = names.node(&format!("origins = ['http://app.test:{}']", origin.address().port())).await;
    assert_forgets(Zone::NoSuchName, &names, &node, &origin).await;
}

#[tokio::test]
async fn a_name_without_addresses_loses_its_http2_connections() {
    let (names, origin) = (NameServer::start().await, TestOrigin::start(|_| fallback("page")).await);
    let ca = TestCa::new();
    let files = ca.issue(names.dir.path(), "origin", &[HOST]);
    let http2 = Node::builder().origin(origin.url()).certificate(&files).start().await;
    let keys = format!("origins = ['https://app.test:{}']\norigin.ca = {:?}", http2.https().port(), ca.pem());
    assert_forgets(Zone::NoData, &names, &names.node(&keys).await, &origin).await;
}

#[tokio::test]
async fn the_target_of_a_redirect_loses_its_address_too() {
    let (names, storage) = (NameServer::start().await, TestOrigin::start(|_| Reply::new(200)).await);
    let target = format!("storage.test:{}", storage.address().port());
    let location = format!("http://{target}/blob");
    let origin = TestOrigin::start(move |_| Reply::new(307).header("location", &location)).await;
    let node =
        names.node(&format!("origins = ['{}']\norigin.follow_redirects = ['{target}']", origin.url())).await;
    send(&node, "GET", "/a").await.expect_status(200);

    names.zone.send_replace(Zone::NoSuchName);
    has_problems(&node, &["OriginNameGone"]).await;
    send(&node, "GET", "/b").await.expect_status(502);
    assert_eq!(storage.total(), 1);
}

#[tokio::test]
async fn a_failing_name_server_is_reported_and_takes_no_address_away() {
    let (names, origin) = (NameServer::start().await, TestOrigin::start(|_| Reply::new(200).close()).await);
    // The name is in the search list's domain.
    let keys =
        format!("origins = ['http://app:{}']\norigin.connection_age_max = '1s'", origin.address().port());
    let node = names.node(&keys).await;
    send(&node, "POST", "/form").await.expect_status(200);

    names.zone.send_replace(Zone::ServerFailure);
    let status = has_problems(&node, &["OriginNameUnresolved"]).await;
    assert_eq!(status["diagnosis"][0]["severity"], "warning");
    send(&node, "POST", "/form").await.expect_status(200);

    names.zone.send_replace(Zone::NoSuchName);
    let status = has_problems(&node, &["OriginNameGone"]).await;
    assert_eq!(status["origins"][0]["healthy"], false, "{status}");
}
