//! Opens TCP connections with Happy Eyeballs (RFC 8305). Connections begin at each address of a name in turn, which spreads them
//! over replicas.

pub mod absence;
mod addresses;
pub mod attempts;

use std::{
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::{net::TcpStream, task::JoinSet, time::timeout};

pub use self::addresses::{Addresses, NameFault};

/// The connection attempt delay (RFC 8305 section 5).
const HEAD_START: Duration = Duration::from_millis(250);
/// Addresses tried for one connection.
const ADDRESSES_MAX: usize = 16;
/// If no address has answered after this time, the origin may have moved.
const DOUBT_AFTER: Duration = Duration::from_secs(1);

/// Decides which addresses of a server may be dialled.
pub trait Gate: Send + Sync {
    /// Returns those that may, or the reason why none may.
    fn admit<'a>(
        &'a self,
        host: &str,
        port: u16,
        found: &'a [SocketAddr],
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
}

/// Connects to one name.
pub struct Dialer {
    pub addresses: Arc<Addresses>,
    /// It is `None` where administrators have named all servers.
    gate: Option<Box<dyn Gate>>,
    dialed: AtomicUsize,
}

impl Dialer {
    pub fn new(addresses: Arc<Addresses>, gate: Option<Box<dyn Gate>>) -> Self {
        Self { addresses, gate, dialed: AtomicUsize::new(0) }
    }

    /// Connects to the first address that answers. The caller bounds the time.
    #[crate::boxed]
    pub async fn dial(&self) -> io::Result<TcpStream> {
        let known = self.addresses.get().await?;
        let mut first = pin!(self.connect_to(&known));
        // A container that restarts gets another address long before its TTL is over.
        let moved =
            async { Some(self.addresses.doubt().await).filter(|now| now.as_ref().ok() != Some(&known)) };
        let now = match timeout(DOUBT_AFTER, &mut first).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => moved.await.ok_or(error)?,
            Err(_) => tokio::select! {
                connected = &mut first => return connected,
                Some(now) = moved => now,
            },
        };
        self.connect_to(&now?).await
    }

    async fn connect_to(&self, addresses: &[SocketAddr]) -> io::Result<TcpStream> {
        let admitted = match &self.gate {
            Some(gate) => gate.admit(&self.addresses.host, self.addresses.port, addresses).await?,
            None => addresses.to_vec(),
        };
        let turn = self.dialed.fetch_add(1, Relaxed);
        connect(alternate(rotate(admitted, turn).take(ADDRESSES_MAX))).await
    }
}

/// The first family begins at another address in each turn.
fn rotate(mut addresses: Vec<SocketAddr>, turn: usize) -> impl Iterator<Item = SocketAddr> {
    let prefers_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let preferred = addresses.partition_point(|address| address.is_ipv6() == prefers_v6);
    addresses[..preferred].rotate_left(turn.checked_rem(preferred).unwrap_or(0));
    addresses.into_iter()
}

async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut addresses = addresses.into_iter();
    let mut error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    let mut attempts = JoinSet::new();
    loop {
        let next = addresses.next();
        let is_last = next.is_none();
        if let Some(address) = next {
            attempts.spawn(async move {
                let named = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
                TcpStream::connect(address).await.map_err(named)
            });
        }
        let joined = if is_last {
            attempts.join_next().await
        } else {
            match timeout(HEAD_START, attempts.join_next()).await {
                Ok(joined) => joined,
                Err(_) => continue,
            }
        };
        match joined {
            None => return Err(error),
            Some(Ok(Ok(stream))) => {
                stream.set_nodelay(true)?;
                crate::tcp::bound_buffer_if_near(&stream);
                return Ok(stream);
            }
            Some(Ok(Err(failed))) => error = failed,
            Some(Err(failed)) => error = io::Error::other(failed),
        }
    }
}

/// The families in turn, in the given order within each (RFC 8305 section 4).
fn alternate(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut addresses: Vec<_> = addresses.collect();
    let Some(first_is_v6) = addresses.first().map(SocketAddr::is_ipv6) else { return addresses };
    let mut same = 0;
    let mut other = 0;
    addresses.sort_by_cached_key(|address| {
        let is_first_family = address.is_ipv6() == first_is_v6;
        let nth = if is_first_family { &mut same } else { &mut other };
        *nth += 1;
        (*nth, !is_first_family)
    });
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_take_turns() {
        let all = ["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1", "1.1.1.2:1"];
        let all = all.map(|a| a.parse::<SocketAddr>().expect("an address"));
        let order = alternate(all.into_iter());
        assert_eq!(order, [all[0], all[3], all[1], all[4], all[2]]);
    }

    #[tokio::test]
    async fn connections_are_spread_over_the_addresses_of_a_name() {
        let listeners = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("bound"));
        let addresses = listeners.each_ref().map(|listener| listener.local_addr().expect("bound"));
        let dialer = Dialer::new(Addresses::with_known("replicas", 0, &addresses), None);
        let mut reached = Vec::new();
        for _ in addresses {
            reached.push(dialer.dial().await.expect("connected").peer_addr().expect("connected"));
        }
        assert!(addresses.iter().all(|address| reached.contains(address)), "{reached:?}");
    }

    #[tokio::test]
    async fn a_dead_address_does_not_hide_a_living_one() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let port = listener.local_addr().expect("bound").port();
        // `localhost` may resolve to both families; only one listens.
        Dialer::new(Addresses::with_known("localhost", port, &[]), None).dial().await.expect("connected");
    }

    #[tokio::test]
    async fn the_last_addresses_serve_while_a_name_cannot_be_resolved() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("bound");
        // This name fails without a DNS query.
        let dialer = Dialer::new(Addresses::with_known("no\0name", address.port(), &[address]), None);
        dialer.addresses.doubt().await.expect("they are kept");
        dialer.dial().await.expect("connected");
    }

    #[tokio::test]
    async fn an_origin_that_has_moved_is_found_before_the_ttl_is_over() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let port = listener.local_addr().expect("bound").port();
        let former = SocketAddr::from(([127, 0, 0, 2], port));
        Dialer::new(Addresses::with_known("localhost", port, &[former]), None)
            .dial()
            .await
            .expect("connected");
    }

    #[tokio::test]
    async fn nobody_there_is_an_error() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
        let address = listener.local_addr().expect("bound");
        let dialer = Dialer::new(Addresses::with_known("127.0.0.1", address.port(), &[address]), None);
        drop(listener);
        assert_eq!(
            dialer.dial().await.map(drop).map_err(|e| e.kind()),
            Err(io::ErrorKind::ConnectionRefused)
        );
    }
}
