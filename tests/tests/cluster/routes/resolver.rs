//! Queries with client subnets, directly or through Unbound.

use std::net::{IpAddr, SocketAddr};

use starling_tests::{TEST_TIMEOUT, free_port, require};
use tokio::{
    net::{TcpStream, UdpSocket},
    process::Child,
    time::timeout,
};

use super::*;

pub(super) const ZONE: &str =
    "[[dns.zones]]\nname = 'cdn.example.'\nttl_s = 5\nnameservers = [{ name = 'ns.other.example.' }]\n";

pub(super) struct Resolver(UdpSocket);

impl Resolver {
    pub(super) async fn at(server: SocketAddr) -> Self {
        let socket = UdpSocket::bind("0.0.0.0:0").await.expect("a port is free");
        socket.connect(server).await.expect("the server has a route");
        Self(socket)
    }

    /// Starts an Unbound that sends all its queries to this node.
    pub(super) async fn unbound(node: &Node) -> (Self, Child) {
        require("unbound");
        let (port, upstream, file) = (free_port(), node.dns().port(), node.dir().join("unbound.conf"));
        let config = format!(
            "server:\ninterface: 127.0.0.1@{port}\noutgoing-interface: 127.0.0.9\ndo-ip6: no\nusername: ''\nchroot: ''\n\
             directory: ''\npidfile: ''\nuse-syslog: no\ndo-not-query-localhost: no\nmodule-config: 'subnetcache iterator'\n\
             send-client-subnet: 127.0.0.1\nclient-subnet-always-forward: yes\nqname-minimisation: no\n\
             stub-zone:\nname: 'cdn.example.'\nstub-addr: 127.0.0.1@{upstream}\n\
             stub-zone:\nname: '.'\nstub-addr: 127.0.0.1@{upstream}\n"
        );
        std::fs::write(&file, config).expect("the file can be written");
        let child = Command::new("unbound")
            .args(["-d", "-c"])
            .arg(file)
            .kill_on_drop(true)
            .spawn()
            .expect("Unbound starts");
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        until("Unbound listens", async || {
            TcpStream::connect(address).await.map_err(|error| error.to_string())
        })
        .await;
        (Self::at(address).await, child)
    }

    /// The first address of `LABEL.cdn.example` and its scope, for the client's /24 or /56 and in its family.
    pub(super) async fn resolve(&self, label: &str, client: Option<IpAddr>) -> Option<(IpAddr, u8)> {
        let (kind, subnet) = match client {
            None => (1, vec![0, 1, 0, 0]),
            Some(IpAddr::V4(v4)) => (1, [&[0, 1, 24, 0], &v4.octets()[..3]].concat()),
            Some(IpAddr::V6(v6)) => (28, [&[0, 2, 56, 0], &v6.octets()[..7]].concat()),
        };
        let head = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1, label.len() as u8];
        let question = [&head[..], label.as_bytes(), b"\x03cdn\x07example\0", &[0, kind, 0, 1]].concat();
        let opt = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 4 + subnet.len() as u8, 0, 8, 0, subnet.len() as u8];
        self.0.send(&[&question[..], &opt, &subnet].concat()).await.expect("the query is sent");
        let mut reply = [0; 1232];
        let length =
            timeout(TEST_TIMEOUT, self.0.recv(&mut reply)).await.expect("a reply comes").expect("it is read");
        // The answer's name is compressed, and the subnet ends the reply.
        let data = &reply[question.len() + 12..];
        let address = if kind == 1 {
            IpAddr::from(*data.first_chunk::<4>()?)
        } else {
            IpAddr::from(*data.first_chunk::<16>()?)
        };
        (reply[7] > 0).then(|| (address, reply[length - subnet.len() + 3]))
    }
}

/// Waits until so many PoPs are in DNS and shed nothing.
pub(super) async fn in_dns(node: &Node, count: usize) {
    until(&format!("{count} PoPs are in DNS"), async || {
        let text = node.admin_get("/v1/routes").await.text();
        let report: Value = serde_json::from_str(&text).expect("it is JSON");
        let pops = report["weights"]["pops"].as_array().into_iter().flatten();
        // Degraded PoPs have their full weight too, until the first is healthy.
        let healthy =
            report["pops"].as_array().into_iter().flatten().filter(|pop| pop["health"] == "healthy");
        (healthy.count() >= count && pops.filter(|pop| pop["keeps_permille"] == 1000).count() == count)
            .then_some(())
            .ok_or(text)
    })
    .await;
}
