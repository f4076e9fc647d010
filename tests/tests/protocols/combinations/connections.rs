//! Connections that stay open, from the addresses of visitors and in all versions of HTTP.

use std::{
    cell::RefCell,
    collections::HashMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use starling_tests::{H2Client, H3Client, RawConn, Request, Response, TestCa};
use tokio::net::TcpSocket;

use super::visit::Protocol;

/// The admin listener closes a connection after ten idle seconds, and a request sent at that moment would be reset.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// One certificate covers all hosts, so one connection serves them all (RFC 9113 section 9.1.1).
const SERVER_NAME: &str = "www.s0.test";

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Endpoints {
    pub from: &'static str,
    pub to: SocketAddr,
    pub protocol: Protocol,
}

#[derive(Default)]
pub struct Connections {
    pub ca: TestCa,
    idle: RefCell<HashMap<Endpoints, Vec<(Connection, Instant)>>>,
}

enum Connection {
    Http1(RawConn),
    Http2(H2Client),
    Http3(H3Client),
}

impl Connections {
    /// A broken response has the status 0.
    pub async fn exchange(&self, endpoints: Endpoints, request: &Request) -> Response {
        let mut connection = match self.take_idle(endpoints) {
            Some(idle) => idle,
            None => self.open(endpoints).await,
        };
        let result = match &mut connection {
            Connection::Http1(client) => client.send(request).await.map_err(|error| error.to_string()),
            Connection::Http2(client) => client.send(request).await.map_err(|error| error.to_string()),
            Connection::Http3(client) => client.send(request).await.map_err(|error| error.to_string()),
        };
        let response = result.unwrap_or_else(|error| Response {
            status: 0,
            headers: Vec::new(),
            body: error.into(),
            interim: Vec::new(),
            trailers: Vec::new(),
        });
        if response.status != 0 && response.header("connection") != Some("close") {
            self.idle.borrow_mut().entry(endpoints).or_default().push((connection, Instant::now()));
        }
        response
    }

    fn take_idle(&self, endpoints: Endpoints) -> Option<Connection> {
        let mut idle = self.idle.borrow_mut();
        loop {
            let (mut connection, since) = idle.get_mut(&endpoints)?.pop()?;
            // The node may have closed it without notice.
            let is_closed = match &mut connection {
                Connection::Http1(client) => client.read_head().now_or_never().is_some(),
                Connection::Http2(_) | Connection::Http3(_) => false,
            };
            if since.elapsed() < IDLE_MAX && !is_closed {
                return Some(connection);
            }
        }
    }

    async fn open(&self, Endpoints { from, to, protocol }: Endpoints) -> Connection {
        let from = from.parse().unwrap();
        if protocol == Protocol::Http3 {
            return Connection::Http3(H3Client::connect_from(from, &self.ca, to, SERVER_NAME).await.unwrap());
        }

        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(from, 0)).unwrap();
        let tcp = socket.connect(to).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let stream = match protocol {
            Protocol::Http1Tls => self.ca.secure(tcp, SERVER_NAME, "http/1.1").await.unwrap(),
            Protocol::Http2Tls => self.ca.secure(tcp, SERVER_NAME, "h2").await.unwrap(),
            _ => RawConn::over(tcp, &to.to_string()),
        };
        if matches!(protocol, Protocol::Http2 | Protocol::Http2Tls) {
            Connection::Http2(H2Client::over(stream, protocol.scheme(), SERVER_NAME).await)
        } else {
            Connection::Http1(stream)
        }
    }
}
