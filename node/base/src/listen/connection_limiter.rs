//! Limits the open connections, in total and per client address.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use parking_lot::Mutex;

pub struct ConnectionLimits {
    pub total: usize,
    /// An IPv6 /64 counts as one address.
    pub per_address: usize,
    /// Only the total applies to these networks.
    pub exempt: Vec<IpNet>,
}

/// Clones share their counts.
#[derive(Clone)]
pub struct ConnectionLimiter(Arc<Inner>);

/// Counts as an open connection until it is dropped.
pub struct ConnectionPermit {
    limiter: Arc<Inner>,
    client: IpAddr,
}

/// The limit that refused a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    Total,
    Address,
}

struct Inner {
    limits: ConnectionLimits,
    open: Mutex<Open>,
    gauge: Box<dyn Fn(u64) + Send + Sync>,
}

#[derive(Default)]
struct Open {
    total: usize,
    by_client: HashMap<IpAddr, usize>,
}

impl ConnectionLimits {
    pub fn total(total: usize) -> Self {
        Self { total, per_address: total, exempt: Vec::new() }
    }
}

impl ConnectionLimiter {
    pub fn new(limits: ConnectionLimits) -> Self {
        Self::with_gauge(limits, |_| ())
    }

    /// `gauge` gets the number of open connections after each change.
    pub fn with_gauge(limits: ConnectionLimits, gauge: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Inner { limits, open: Mutex::default(), gauge: Box::new(gauge) }))
    }

    pub fn admit(&self, address: IpAddr) -> Result<ConnectionPermit, Full> {
        let Inner { limits, open, gauge } = &*self.0;
        let is_exempt = limits.exempt.iter().any(|network| network.contains(&address.to_canonical()));
        let client = super::client(address);
        let mut open = open.lock();
        if open.total >= limits.total {
            return Err(Full::Total);
        }
        let of_client = open.by_client.get(&client).copied().unwrap_or_default();
        if of_client >= limits.per_address && !is_exempt {
            return Err(Full::Address);
        }
        open.by_client.insert(client, of_client + 1);
        open.total += 1;
        gauge(open.total as u64);
        Ok(ConnectionPermit { limiter: Arc::clone(&self.0), client })
    }

    pub fn is_over_half_full(&self) -> bool {
        self.0.open.lock().total > self.0.limits.total / 2
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.limiter.open.lock();
        open.total -= 1;
        match open.by_client.get_mut(&self.client) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                open.by_client.remove(&self.client);
            }
        }
        (self.limiter.gauge)(open.total as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(total: usize, per_address: usize) -> ConnectionLimiter {
        ConnectionLimiter::new(ConnectionLimits {
            total,
            per_address,
            exempt: vec!["10.0.0.0/8".parse().unwrap()],
        })
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn an_exempt_address_is_held_to_the_total_and_permits_come_back() {
        let limiter = limiter(3, 1);
        let permits =
            ["10.0.0.1", "::ffff:10.0.0.1", "192.0.2.1"].map(|text| limiter.admit(ip(text)).unwrap());
        assert_eq!(limiter.admit(ip("10.0.0.1")).err(), Some(Full::Total));
        assert!(limiter.is_over_half_full());
        drop(permits);
        assert!(!limiter.is_over_half_full() && limiter.admit(ip("192.0.2.1")).is_ok());
        assert!(limiter.0.open.lock().by_client.is_empty());
    }

    #[test]
    fn a_slash_64_is_one_address() {
        let limiter = limiter(10, 1);
        let _permits =
            ["2001:db8::1", "2001:db8:0:1::1", "192.0.2.1"].map(|text| limiter.admit(ip(text)).unwrap());
        for same in ["2001:db8::ffff:1", "::ffff:192.0.2.1"] {
            assert_eq!(limiter.admit(ip(same)).err(), Some(Full::Address), "{same}");
        }
    }
}
