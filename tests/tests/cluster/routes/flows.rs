//! Connections that move to another node, and packets that the kernel drops. Needs root.
//!
//! The anycast scenarios of the testbed move many connections with real routers.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    process::Stdio,
    sync::Arc,
};

use socket2::{Domain, SockAddr, Socket, Type};
use starling_testbed::net::{Place, inside};
use starling_tests::{Cluster, H3Client, RawConn, Reply, TestCa, binary, netns::Net, require};
use tokio::net::{TcpSocket, TcpStream};

use super::*;

const SERVICE: &str = "192.0.2.1";
const HOST: &str = "www.cdn.example";
const TOKEN: &str = "0123456789abcdef-flows";

async fn run_in(place: &Place, line: &str) -> String {
    let mut command = Command::new("ip");
    let output =
        command.args(["netns", "exec", &place.namespace]).args(line.split(' ')).output().await.unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn set_sysctl(place: &Place, name: &str, value: &str) {
    inside(&place.namespace, || std::fs::write(format!("/proc/sys/net/ipv4/{name}"), value))
        .unwrap()
        .unwrap();
}

async fn connect_from(client: &Place, to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = inside(&client.namespace, TcpSocket::new_v4).unwrap()?;
    socket.connect(to).await
}

async fn packets(node: &Node, protocol: &str, event: &str) -> f64 {
    let labels = [("protocol", protocol), ("event", event)];
    node.metrics().await.get("starling_flows_packets_total", &labels).expect("the node passes packets on")
}

async fn problem_codes(node: &Node) -> Vec<String> {
    let status = node.admin_json("/v1/status").await;
    let problems = status["diagnosis"].as_array().into_iter().flatten();
    problems.map(|problem| problem["code"].as_str().unwrap().to_owned()).collect()
}

/// Two nodes that both have the service address, and a client whose route the test sets.
struct Anycast {
    mesh: Mesh,
    client: Place,
    ca: TestCa,
    net: Arc<Net>,
    _parts: (TestOrigin, tempfile::TempDir),
}

impl Anycast {
    async fn start(has_secret: bool) -> Self {
        require("bpf");
        let (net, dir, ca) = (Arc::new(Net::create()), tempfile::tempdir().unwrap(), TestCa::new());
        let origin = TestOrigin::start_at(SocketAddr::new(net.host(), 0), |_| Reply::cacheable("x")).await;
        let files = ca.issue(dir.path(), "edge", &[HOST]);
        let mut toml = anycast("");
        if has_secret {
            let secret = dir.path().join("cluster.secret");
            std::fs::write(&secret, "s".repeat(32)).unwrap();
            std::fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).unwrap();
            toml += &format!("[mesh]\nsecret_file = {secret:?}\n");
        }
        let mesh = Mesh::builder()
            .net(&net)
            .cluster(&Arc::new(Cluster::init().await))
            .origin(origin.url())
            .args(&["--https", "0.0.0.0:443"])
            .args(&["--cert", files.cert.to_str().unwrap(), "--key", files.key.to_str().unwrap()])
            .toml(&toml)
            .pop("eu", "lon", 2)
            .start()
            .await;
        let client = net.place("client");
        Self { mesh, client, ca, net, _parts: (origin, dir) }
    }

    fn place(&self, node: &str) -> Place {
        self.net.place_at(self.mesh.node(node).admin().ip()).clone()
    }

    fn route_to(&self, node: &str) {
        self.net.route(service(0).ip(), self.place(node).address);
    }

    async fn connect_from_port(&self, port: u16) -> RawConn {
        let tcp = until("the client's port is free", async || {
            let socket = inside(&self.client.namespace, TcpSocket::new_v4).unwrap().unwrap();
            socket.bind((self.client.address, port).into()).map_err(|error| error.to_string())?;
            Ok(socket.connect(service(443)).await.unwrap())
        });
        self.ca.secure(tcp.await, HOST, "http/1.1").await.unwrap()
    }

    async fn add_service_address(&self, node: &str) {
        run_in(&self.place(node), &format!("ip address add {SERVICE}/32 dev lo")).await;
        self.wait_for_filter(node).await;
    }

    /// The node's filter follows its addresses a moment later. It has done so once it takes a packet of no connection.
    async fn wait_for_filter(&self, node: &str) {
        self.route_to(node);
        until("the filter takes stray packets", async || {
            self.send_stray_packet();
            let unclaimed = packets(self.mesh.node(node), "tcp", "unclaimed").await;
            if unclaimed > 0.0 { Ok(()) } else { Err("none".to_owned()) }
        })
        .await;
    }

    /// Sends an ACK from port 9 to port 443.
    fn send_stray_packet(&self) {
        let raw = || Socket::new(Domain::IPV4, Type::RAW, Some(socket2::Protocol::TCP));
        let socket = inside(&self.client.namespace, raw).unwrap().unwrap();
        let segment = [0, 9, 1, 187, 0, 0, 0, 1, 0, 0, 0, 1, 0x50, 0x10, 1, 0, 0, 0, 0, 0];
        socket.send_to(&segment, &service(0).into()).unwrap();
    }
}

fn service(port: u16) -> SocketAddr {
    SocketAddr::new(SERVICE.parse().unwrap(), port)
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_stay_with_their_node_until_it_is_killed() {
    let mut anycast = Anycast::start(true).await;
    for node in ["lon-2", "lon-1"] {
        // Both are common on servers, and each would defeat a simpler filter.
        set_sysctl(&anycast.place(node), "conf/all/rp_filter", "1");
        set_sysctl(&anycast.place(node), "tcp_syncookies", "2");
        anycast.add_service_address(node).await;
    }
    let (owner, other) = (anycast.mesh.node("lon-1"), anycast.mesh.node("lon-2"));
    let tcp = connect_from(&anycast.client, service(443)).await.unwrap();
    let mut tcp = anycast.ca.secure(tcp, HOST, "http/1.1").await.unwrap();
    tcp.send(&Request::get("/")).await.unwrap().expect_status(200);
    let (runtime, ca) = (tokio::runtime::Handle::current(), &anycast.ca);
    let connect = || runtime.block_on(H3Client::connect(ca, service(443), HOST));
    let quic = inside(&anycast.client.namespace, connect).unwrap().unwrap();
    quic.send(&Request::get("/")).await.unwrap().expect_status(200);

    anycast.route_to("lon-2");
    let upload = Request::new("POST", "/").body(vec![7; 300_000]);
    tcp.send(&upload).await.unwrap().expect_status(200);
    quic.send(&upload).await.unwrap().expect_status(200);
    for protocol in ["tcp", "quic"] {
        assert!(
            packets(other, protocol, "passed").await > 0.0
                && packets(owner, protocol, "received").await > 0.0
        );
    }
    let shown = ask(other, &["routes", "--token", other.token().unwrap()]).await.stdout;
    assert!(
        shown.contains("flows   0 own connections") && shown.contains("packets passed on, 0 received"),
        "{shown}"
    );

    anycast.mesh.kill9("lon-1").await;
    let ended = tcp.send(&Request::get("/")).await;
    assert!(ended.is_err(), "{ended:?}");
    let _request = quic.open(&Request::get("/")).await.unwrap();
    assert_eq!(quic.quic().closed().await, quinn::ConnectionError::Reset);
}

/// How a connection ends, and leaves a socket at its node.
#[derive(Clone, Copy, Debug)]
enum Ending {
    /// The side that closes first keeps its socket for a minute.
    NodeCloses,
    ClientLeavesUnheard,
    /// The kernel repeats its FIN, which the client no longer answers.
    NodeIsKilled,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_moves_to_a_node_that_has_the_socket_of_an_earlier_one_from_its_port() {
    let mut anycast = Anycast::start(true).await;
    for node in ["lon-1", "lon-2"] {
        anycast.add_service_address(node).await;
    }
    let earlier_node = anycast.place("lon-2");
    for (port, ending, state) in [
        (40_000, Ending::NodeCloses, "time-wait"),
        (40_001, Ending::ClientLeavesUnheard, "established"),
        (40_002, Ending::NodeIsKilled, "fin-wait-1"),
    ] {
        anycast.route_to("lon-2");
        let mut earlier = anycast.connect_from_port(port).await;
        if let Ending::NodeCloses = ending {
            earlier.write(Request::get("/").header("connection", "close").encode(HOST)).await.unwrap();
            wait_for_socket(&anycast.client, "close-wait").await;
            assert_eq!(earlier.read_to_close(1 << 20).await.statuses(), [200]);
            drop(earlier);
        } else {
            earlier.send(&Request::get("/")).await.unwrap().expect_status(200);
            // With an unread response, the client's socket sends one reset and ends at once.
            earlier.write(Request::get("/").encode(HOST)).await.unwrap();
            until("the response has arrived", async || {
                let sockets =
                    run_in(&anycast.client, &format!("ss -Htn state established sport = {port}")).await;
                if sockets.starts_with('0') { Err(sockets) } else { Ok(()) }
            })
            .await;
            wait_until_acknowledged(&earlier_node, port).await;
            run_in(&anycast.client, &format!("ip route add blackhole {SERVICE}")).await;
            drop(earlier);
            if let Ending::NodeIsKilled = ending {
                anycast.mesh.kill9("lon-2").await;
            }
            anycast.route_to("lon-1");
            run_in(&anycast.client, &format!("ip route del blackhole {SERVICE}")).await;
        }
        wait_for_socket(&earlier_node, &format!("{state} dport = {port}")).await;

        anycast.route_to("lon-1");
        let mut later = anycast.connect_from_port(port).await;
        if let Ending::NodeIsKilled = ending {
            anycast.mesh.launch("lon-2").await;
            anycast.mesh.settled().await;
            anycast.wait_for_filter("lon-2").await;
        }
        anycast.route_to("lon-2");
        let response = later.send(&Request::get("/")).await;
        response.unwrap_or_else(|error| panic!("after {ending:?}: {error}")).expect_status(200);
    }
}

async fn wait_for_socket(place: &Place, state: &str) {
    until(&format!("a socket is {state}"), async || {
        let sockets = run_in(place, &format!("ss -Htn state {state}")).await;
        if sockets.is_empty() { Err(sockets) } else { Ok(()) }
    })
    .await;
}

/// A node would send its unacknowledged bytes again, and get a reset for them.
async fn wait_until_acknowledged(node: &Place, client_port: u16) {
    until("the client has acknowledged everything", async || {
        let socket = run_in(node, &format!("ss -Htn state established dport = {client_port}")).await;
        if socket.split_whitespace().nth(1) == Some("0") { Ok(()) } else { Err(socket) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_asks_a_busy_client_to_reconnect_once_its_route_has_moved() {
    let anycast = Anycast::start(true).await;
    for node in ["lon-2", "lon-1"] {
        anycast.add_service_address(node).await;
    }
    let node = anycast.mesh.node("lon-1");
    let connect = async || {
        let tcp = connect_from(&anycast.client, service(443)).await.unwrap();
        anycast.ca.secure(tcp, HOST, "http/1.1").await.unwrap()
    };
    // An unfinished request keeps the drain from its withdrawal, which would close all connections too.
    let (mut busy, mut unfinished) = (connect().await, connect().await);
    unfinished.write(Request::new("POST", "/").header("content-length", "1").encode(HOST)).await.unwrap();
    node.metric_is("starling_requests_in_flight", &[], 1.0).await;
    let drain = ask(node, &["drain", "--force", "--token", node.token().unwrap()]).await;
    assert_eq!(drain.code, DONE, "{drain:?}");

    anycast.route_to("lon-2");
    until("a response announces the end", async || {
        let response = busy.send(&Request::get("/")).await.unwrap().expect_status(200);
        if response.header("connection") == Some("close") { Ok(()) } else { Err(format!("{response:?}")) }
    })
    .await;
    assert_eq!(node.admin_json("/v1/routes").await["drain_node"]["state"], "draining");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_device_is_replaced() {
    let anycast = Anycast::start(true).await;
    run_in(&anycast.place("lon-1"), "ip link delete starling-f0").await;
    anycast.add_service_address("lon-1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mesh_without_a_secret_serves_and_says_what_is_missing() {
    let anycast = Anycast::start(false).await;
    let node = anycast.mesh.node("lon-1");
    node.get("/").await.expect_status(200);
    let doctor = ask(node, &["doctor", "--token", node.token().unwrap()]).await.stdout;
    assert!(
        doctor.contains("a change of routes breaks connections") && doctor.contains("mesh.secret_file"),
        "{doctor}"
    );
}

/// Starts one helper for the next node that connects, as systemd does: with two capabilities, and the connection as its input.
async fn start_helper(place: &Place, socket: &Path) -> tokio::process::Child {
    let listener = Socket::new(Domain::UNIX, Type::SEQPACKET, None).unwrap();
    listener.bind(&SockAddr::unix(socket).unwrap()).unwrap();
    listener.listen(1).unwrap();
    let (connection, _) = tokio::task::spawn_blocking(move || listener.accept()).await.unwrap().unwrap();
    let mut helper = Command::new("ip");
    helper.args(["netns", "exec", &place.namespace, "setpriv", "--bounding-set=-all,+bpf,+net_admin"]);
    helper.arg(binary()).arg("filter").stdin(Stdio::from(OwnedFd::from(connection)));
    helper.kill_on_drop(true).spawn().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_capabilities_bans_through_its_helper() {
    require("bpf");
    let (net, dir) = (Net::create(), tempfile::tempdir().unwrap());
    let [place, banned, proxy] = ["node", "banned", "proxy"].map(|name| net.place(name));
    let origin = TestOrigin::start_at(SocketAddr::new(net.host(), 0), |_| Reply::cacheable("x")).await;
    let (socket, any) = (dir.path().join("filter.sock"), SocketAddr::new(place.address, 0));
    let toml = format!(
        "[node]\ntrusted_proxies = ['{}']\n[flows]\ndrop_list = 'flood'\nhelper = {socket:?}\n\
         [[admin.tokens]]\nname = 'test'\ntoken = '{TOKEN}'\nscopes = ['admin']\n",
        proxy.address
    );
    let node =
        Node::builder().under(&["ip", "netns", "exec", &place.namespace, "setpriv", "--bounding-set=-all"]);
    let mut node = node.http(any).admin(any).token(TOKEN).origin(origin.url()).toml(toml).start().await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    assert!(status.contains("CapPrm:\t0000000000000000"), "{status}");
    assert_eq!(problem_codes(&node).await, ["BansNotDropped"]);
    node.get("/").await.expect_status(200);

    let mut helper = start_helper(&place, &socket).await;
    let list = async |verb: &str, entries: [IpAddr; 2]| {
        let [one, other] = entries.map(|address| address.to_string());
        let output = ask(&node, &["lists", verb, "flood", &one, &other, "--token", TOKEN]).await;
        assert_eq!(output.code, DONE, "{output:?}");
    };
    list("add", [banned.address, proxy.address]).await;
    node.metric_is("starling_flows_banned_networks", &[], 1.0).await;
    assert_eq!(problem_codes(&node).await, [""; 0]);

    let mut attempt = std::pin::pin!(connect_from(&banned, node.http()));
    let dropped = until("the kernel drops a packet", async || {
        let count = node.metrics().await.get("starling_flows_banned_packets_total", &[]);
        if count > Some(0.0) { Ok(()) } else { Err(format!("{count:?}")) }
    });
    tokio::select! {
        connected = &mut attempt => panic!("a banned client got {connected:?}"),
        () = dropped => {}
    }
    connect_from(&proxy, node.http()).await.expect("a trusted proxy is exempt");
    connect_from(&banned, node.admin()).await.expect("other ports are not filtered");
    list("remove", [banned.address, proxy.address]).await;
    attempt.await.expect("the ban has ended");

    let http = node.http();
    assert!(run_in(&place, "ip link").await.contains("starling-f"));
    node.kill9().await;
    assert!(helper.wait().await.unwrap().success());
    assert!(!run_in(&place, "ip link").await.contains("starling-f"));
    assert_eq!(connect_from(&banned, http).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
}
