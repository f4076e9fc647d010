//! Nodes on loopback. A pair of datagram sockets stands for a filter's device.

use std::{
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::{fd::AsFd, unix::net::UnixDatagram},
    sync::Arc,
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, poll};
use starling_base::{listen::PassedSocket, secret::ClusterSecret};
use starling_proto::NodeId;
use tokio_util::sync::CancellationToken;

use crate::{Flows, Node, Parts, Port};

const TIMEOUT: Option<Duration> = Some(Duration::from_secs(60));

struct TestNode {
    link: UdpSocket,
    kernel: UnixDatagram,
    _running: Box<dyn Future<Output = ()>>,
}

/// Both nodes see the connections of this machine, but neither asks itself.
fn start() -> [TestNode; 2] {
    let links =
        [1, 2].map(|number| (NodeId::from_bytes([number; 32]), UdpSocket::bind("127.0.0.1:0").unwrap()));
    let all = links.each_ref().map(|(id, link)| Node {
        id: *id,
        address: link.local_addr().unwrap(),
        is_alive: true,
    });
    links.map(|(me, link)| {
        let flows = Flows::new(&ClusterSecret::derive(b"ours"), me, Arc::default(), CancellationToken::new());
        let (kernel, device) = UnixDatagram::pair().unwrap();
        kernel.set_read_timeout(TIMEOUT).unwrap();
        device.set_nonblocking(true).unwrap();
        flows.set_device(Some(device.into()));

        let address = link.local_addr().unwrap();
        let others = Vec::from_iter(all.iter().filter(|node| node.id != me).cloned());
        let parts = Parts {
            port: Port::beside(PassedSocket::copy(address, &link).unwrap()).unwrap(),
            address,
            quic_listeners: Vec::new(),
            nodes: Box::new(move || others.clone()),
            search_rate: 1 << 20,
        };
        TestNode { link, kernel, _running: Box::new(flows.start(parts, &CancellationToken::new()).unwrap()) }
    })
}

/// A full packet between two ports of 127.0.0.1.
fn segment(client: SocketAddr, service: SocketAddr) -> Vec<u8> {
    let header = hex::decode("450005dc00004000400600007f0000017f000001").unwrap();
    let mut packet = [&header[..], &client.port().to_be_bytes(), &service.port().to_be_bytes()].concat();
    packet.resize(1_500, 7);
    packet
}

fn received(node: &TestNode) -> Vec<u8> {
    let mut packet = vec![0; 2_000];
    let length = node.kernel.recv(&mut packet).unwrap();
    packet[..length].to_vec()
}

#[test]
fn a_packet_reaches_the_stack_of_its_owner_or_else_returns() {
    let [first, owner] = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let service = listener.local_addr().unwrap();
    let client = TcpStream::connect(service).unwrap();

    let packet = segment(client.local_addr().unwrap(), service);
    first.kernel.send(&packet).unwrap();
    assert_eq!(received(&owner), packet);

    let stray = segment(([127, 0, 0, 1], 1).into(), service);
    first.kernel.send(&stray).unwrap();
    assert_eq!(received(&first), stray);
}

#[test]
fn the_link_still_gets_all_other_datagrams_of_its_port() {
    let [node, _] = start();
    node.link.set_read_timeout(TIMEOUT).unwrap();
    for first in 0..=u8::MAX {
        let datagram = [first, b'S', b'F', b'2'];
        UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&datagram, node.link.local_addr().unwrap()).unwrap();
        let mut arrived = [0; 4];
        node.link.recv(&mut arrived).unwrap();
        assert_eq!(arrived, datagram);
    }
}

#[test]
fn a_closed_port_is_reported_with_its_address() {
    let link = UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = Port::beside(PassedSocket::copy(link.local_addr().unwrap(), &link).unwrap()).unwrap();
    // A connected socket keeps its port from other tests, and refuses the datagrams of strangers.
    let closed = UdpSocket::bind("127.0.0.1:0").unwrap();
    closed.connect(link.local_addr().unwrap()).unwrap();
    assert_eq!(port.next_refusal(), None);

    port.sender.send_to(b"x", closed.local_addr().unwrap()).unwrap();
    poll(&mut [PollFd::new(port.sender.as_fd(), PollFlags::POLLERR)], 60_000_u16).unwrap();
    assert_eq!(port.next_refusal(), closed.local_addr().ok());
}
