//! The many sockets of one port.

use quinn::ConnectionId;

use starling_base::listen::{PassedSocket, inherited};

use super::*;
use crate::h3::sockets::Port;

/// Opens one connection at each of the front's sockets.
async fn at_each_socket(pair: &Pair) -> Vec<Connection> {
    let mut all = Vec::new();
    for socket in 0..SOCKETS as u8 {
        let mut config = pair.config.clone();
        config.initial_dst_cid_provider(Arc::new(move || ConnectionId::new(&[socket; 16])));
        all.push(pair.endpoint.connect_with(config, pair.front.address, NAME).unwrap().await.unwrap());
    }
    all
}

#[test]
fn the_connection_id_picks_the_socket_whatever_the_sender() {
    let former = crate::h3::sockets::bind(([127, 0, 0, 1], 0).into(), 2).unwrap();
    let port = take_over(&former, 6);
    assert_eq!(port.own, [2, 3, 4, 5, 6, 7]);
    for first in 0..=u8::MAX {
        let short = |number| [&[0x40, first][..], &[0; 12], &[number]].concat();
        let handshake = vec![0xc0, 0, 0, 0, 1, 8, first];
        for (packet, number) in
            [(handshake, 2 + first % 6), (short(first % 8), first % 8), (short(8), 2 + first % 6)]
        {
            let (sender, socket) =
                (UdpSocket::bind("127.0.0.1:0").unwrap(), &port.sockets[usize::from(number)]);
            socket.set_nonblocking(false).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            sender.send_to(&packet, socket.local_addr().unwrap()).unwrap();
            let mut received = [0; 16];
            let length = socket.recv(&mut received).unwrap();
            assert_eq!(received[..length], packet);
        }
    }
    drop(former);
    assert_eq!(take_over(&port, 3).own, [0, 1, 8], "the sockets of a process that has ended are used again");
}

/// The ids of other nodes have any number.
#[tokio::test]
async fn no_packet_goes_to_the_socket_of_a_process_that_has_ended() {
    let former = crate::h3::sockets::bind(([127, 0, 0, 1], 0).into(), 1).unwrap();
    let mut port = take_over(&former, 1);
    drop(former);
    port.follow_former(&Default::default()).await;

    let (packet, socket) = ([&[0x40][..], &[0; 14]].concat(), &port.sockets[1]);
    socket.set_nonblocking(false).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&packet, socket.local_addr().unwrap()).unwrap();
    assert_eq!(socket.recv(&mut [0; 16]).unwrap(), packet.len());
}

fn take_over(port: &Port, count: usize) -> Port {
    let address = port.sockets[0].local_addr().unwrap();
    let copies = port.sockets.iter().map(|socket| PassedSocket::copy(address, socket).unwrap());
    inherited::adopt(&Vec::from_iter(copies), &[]);
    crate::h3::sockets::bind(address, count).unwrap()
}

#[tokio::test]
async fn a_second_node_gets_no_share_of_a_port() {
    let pair = pair(limits()).await;
    for count in [1, SOCKETS] {
        let refused = crate::h3::sockets::bind(pair.front.address, count).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::AddrInUse);
    }
}

#[tokio::test]
async fn clients_that_change_their_address_keep_their_connections() {
    let mut pair = pair(limits()).await;
    let all = at_each_socket(&pair).await;
    for host in 2..6 {
        for quic in &all {
            pair.quic = quic.clone();
            assert_eq!(pair.ask(&get("/")).await.unwrap().status, 200);
        }
        pair.endpoint.rebind(UdpSocket::bind(SocketAddr::from(([127, 0, 0, host], 0))).unwrap()).unwrap();
    }
}

#[tokio::test]
async fn uploads_go_on_during_a_drain_while_other_sockets_finish() {
    let pair = pair(Limits { drain_timeout: Duration::from_secs(120), ..limits() }).await;
    let mut uploads = Vec::new();
    for quic in at_each_socket(&pair).await {
        let (mut send, receive) = quic.open_bi().await.unwrap();
        send.write_all(&fields(&request("POST", "/echo"))).await.unwrap();
        send.write_all(&frame(0, b"early ")).await.unwrap();
        uploads.push((quic, send, receive));
    }
    while pair.front.requests() < SOCKETS {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    pair.front.stop.cancel();
    for (quic, mut send, receive) in uploads {
        send.write_all(&frame(0, b"late")).await.unwrap();
        send.finish().unwrap();
        assert!(answer(receive).await.unwrap()[0].body.contains("early late"));
        quic.closed().await;
    }
    assert_eq!(pair.front.ended.await.unwrap().aborted, 0);
}
