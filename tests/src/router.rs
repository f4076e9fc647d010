//! A BGP router that records what nodes send, in order.
//!
//! It is written from the RFCs and shares no code with the node.

mod message;

pub use message::Route;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream, tcp::OwnedWriteHalf},
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::{interval, timeout},
};

use self::message::{Message, keepalive, open};
use crate::TEST_TIMEOUT;

/// The keepalive interval. A node's hold time is at least three seconds.
const KEEPALIVE: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incoming {
    /// A session is open.
    Up,
    Route(Route),
    /// A prefix is withdrawn.
    Gone(String),
    /// A NOTIFICATION with its code, subcode and message (RFC 4271 section 4.5, RFC 9003).
    Notification(u8, u8, String),
    /// The connection is gone.
    Down,
    /// A marker from [`Router::note`].
    Note(&'static str),
}

/// The router. It stops when dropped.
pub struct Router {
    address: SocketAddr,
    asn: u16,
    log: Arc<watch::Sender<Vec<Incoming>>>,
    serving: JoinHandle<()>,
}

impl Router {
    /// A router of this AS on a loopback port.
    pub async fn start(asn: u16) -> Self {
        Self::start_at(([127, 0, 0, 1], 0).into(), asn).await
    }

    /// Starts a router at a given address.
    pub async fn start_at(address: SocketAddr, asn: u16) -> Self {
        let listener = TcpListener::bind(address).await.expect("a router can listen");
        let address = listener.local_addr().expect("a listener has an address");
        let log = Arc::new(watch::Sender::new(Vec::new()));
        let serving = tokio::spawn(serve(listener, asn, log.clone()));
        Self { address, asn, log, serving }
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The router as an entry of `[[anycast.bgp.peers]]`, with a short retry time.
    pub fn toml(&self) -> String {
        let (address, port, asn) = (self.address.ip(), self.address.port(), self.asn);
        format!(
            "[[anycast.bgp.peers]]\naddress = \"{address}\"\nport = {port}\nasn = {asn}\nretry_min_ms = 20\n\
             next_hop_v6 = \"2001:db8::2\"\n"
        )
    }

    pub fn received(&self) -> Vec<Incoming> {
        self.log.borrow().clone()
    }

    /// The routes that it has now, by prefix.
    pub fn routes(&self) -> BTreeMap<String, Route> {
        routes(&self.log.borrow())
    }

    /// Adds a marker to the event log.
    pub fn note(&self, text: &'static str) {
        self.log.send_modify(|log| log.push(Incoming::Note(text)));
    }

    /// Waits until the event log satisfies the predicate.
    pub async fn until(&self, what: &str, is_so: impl Fn(&[Incoming]) -> bool) {
        self.when(what, |log| is_so(log).then_some(())).await;
    }

    /// Waits until the closure finds a value in the event log.
    async fn when<T>(&self, what: &str, told: impl Fn(&[Incoming]) -> Option<T>) -> T {
        let mut changes = self.log.subscribe();
        let log = timeout(TEST_TIMEOUT, changes.wait_for(|log| told(log).is_some())).await;
        let log = log.ok().map(|log| log.expect("the router keeps the sender"));
        match log.and_then(|log| told(&log)) {
            Some(told) => told,
            None => panic!("the router never heard: {what}; it heard {:#?}", self.received()),
        }
    }

    /// Waits for a route to the prefix that satisfies the predicate.
    pub async fn has(&self, prefix: &str, is_so: impl Fn(&Route) -> bool) -> Route {
        self.when(prefix, |log| routes(log).remove(prefix).filter(&is_so)).await
    }

    /// Waits until it has no route to the prefix.
    pub async fn has_not(&self, prefix: &str) {
        self.until(&format!("that {prefix} is gone"), |log| !routes(log).contains_key(prefix)).await;
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// The end of a session takes its routes along.
fn routes(log: &[Incoming]) -> BTreeMap<String, Route> {
    let mut routes = BTreeMap::new();
    for heard in log {
        match heard {
            Incoming::Route(route) => drop(routes.insert(route.prefix.clone(), route.clone())),
            Incoming::Gone(prefix) => drop(routes.remove(prefix)),
            Incoming::Down => routes.clear(),
            Incoming::Up | Incoming::Notification(..) | Incoming::Note(_) => {}
        }
    }
    routes
}

async fn serve(listener: TcpListener, asn: u16, log: Arc<watch::Sender<Vec<Incoming>>>) {
    let mut sessions = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        while sessions.try_join_next().is_some() {}
        let log = log.clone();
        sessions.spawn(async move {
            converse(stream, asn, &log).await;
            log.send_modify(|log| log.push(Incoming::Down));
        });
    }
}

async fn converse(stream: TcpStream, asn: u16, log: &watch::Sender<Vec<Incoming>>) {
    let (mut from, to) = stream.into_split();
    let mut to = Some(to);
    // The tasks end with the session.
    let mut speaking = JoinSet::new();
    while let Ok(message) = Message::read(&mut from).await {
        match message {
            Message::Open => {
                let Some(to) = to.take() else { return };
                log.send_modify(|log| log.push(Incoming::Up));
                speaking.spawn(speak(to, asn));
            }
            Message::Update(news) => log.send_modify(|log| log.extend(news)),
            Message::Notification(code, subcode, words) => {
                log.send_modify(|log| log.push(Incoming::Notification(code, subcode, words)));
            }
            Message::Other => {}
        }
    }
}

async fn speak(mut to: OwnedWriteHalf, asn: u16) {
    let mut ticks = interval(KEEPALIVE);
    let mut said = to.write_all(&open(asn)).await;
    while said.is_ok() {
        ticks.tick().await;
        said = to.write_all(&keepalive()).await;
    }
}
