//! A load generator for what `wrk` and `h2load` cannot do: HTTP/3, an even rate, and a measurement that includes
//! neither handshakes nor unfinished responses.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use nix::time::ClockId;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

use crate::{
    cases::{Case, Protocol, Work},
    servers::Identity,
    versions::{Client, Connection, Question, Version},
    wrk::Load,
};

/// A server that needs this much longer than planned is broken.
const TIMEOUT: Duration = Duration::from_secs(60);

const HANDSHAKES_AT_A_TIME: usize = 64;

#[derive(Clone, Copy, Debug)]
pub enum Amount {
    /// As many requests as the server answers in this time.
    During(Duration),
    /// This many requests a second, for this time.
    AtRate(f64, Duration),
    /// At least this many requests, in equal parts for all visitors. They name the objects in turn, not at random,
    /// so that counts repeat.
    Requests(u64),
}

/// Visitors that each send one request of a case at a time.
pub struct Visitors {
    pub case: Case,
    /// The connection of each. Those of HTTP/2 and HTTP/3 appear several times.
    pub connections: Vec<Connection>,
}

impl Visitors {
    /// Connects them to the servers in turn, and sends a first request on each connection.
    pub async fn connect(case: Case, count: u32, addrs: &[SocketAddr], identity: &Identity) -> Result<Self> {
        let client = |&addr| match case.protocol {
            Protocol::Http1 => Client::new(Version::One, addr, identity).map(Client::in_cleartext),
            Protocol::Tls => Client::new(Version::One, addr, identity),
            Protocol::Http2 => Client::new(Version::Two, addr, identity),
            Protocol::Http3 => Client::new(Version::Three, addr, identity),
        };
        let clients = addrs.iter().map(client).collect::<Result<Vec<_>>>()?;
        let (streams, question) = (case.protocol.streams(), &question(case)?);
        let opening =
            (0..count.div_ceil(streams)).zip(clients.iter().cycle()).map(|(number, client)| async move {
                let connection = client.dial().await?;
                connection.ask(&case.path(u64::from(number) % case.objects), question).await?;
                anyhow::Ok(vec![connection; streams as usize])
            });
        let opening = stream::iter(opening).buffer_unordered(HANDSHAKES_AT_A_TIME).try_concat();
        Ok(Self { case, connections: timeout(TIMEOUT, opening).await.context("connecting takes too long")?? })
    }

    /// Sends requests and awaits all responses. Misses name the objects from number `first` on.
    pub async fn ask(&self, amount: Amount, first: u64) -> Result<Load> {
        let cpu = || ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from);
        let (case, visitors, cpu_before) = (self.case, self.connections.len() as u64, cpu()?);
        let (question, next, began) = (question(case)?, first.into(), Instant::now());
        let visits = Arc::new(Visits { case, question, amount, visitors, began, next });
        let visit = |(number, connection)| Arc::clone(&visits).visit(number, connection);
        let tasks: JoinSet<_> = (0..).zip(self.connections.clone()).map(visit).collect();
        let limit = match amount {
            Amount::During(time) | Amount::AtRate(_, time) => time + TIMEOUT,
            Amount::Requests(_) => TIMEOUT,
        };
        let ended = timeout(limit, tasks.join_all()).await.context("a response takes too long")?;
        let (time, cpu) = (began.elapsed(), cpu()? - cpu_before);
        let mut latencies = ended.into_iter().collect::<Result<Vec<_>>>()?.concat();
        latencies.sort_unstable();
        let p99 = latencies.get(latencies.len() * 99 / 100).context("no request was answered")?;
        Ok(Load {
            requests: latencies.len() as u64,
            requests_per_s: latencies.len() as f64 / time.as_secs_f64(),
            p99_us: Some(p99.as_secs_f64() * 1e6),
            generator_percent: 100.0 * cpu.div_duration_f64(time),
        })
    }
}

fn question(case: Case) -> Result<Question> {
    Question::new(&case.headers(), case.response().0)
}

/// What the visitors of one measurement share.
struct Visits {
    case: Case,
    question: Question,
    amount: Amount,
    visitors: u64,
    began: Instant,
    /// The object of the next miss.
    next: AtomicU64,
}

impl Visits {
    /// Returns the latency of each request of one visitor.
    async fn visit(self: Arc<Self>, visitor: u64, connection: Connection) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();
        while let Some(start) = self.turn(visitor, latencies.len() as u64).await {
            let path = self.case.path(match (self.case.work, self.amount) {
                (Work::Miss, _) => self.next.fetch_add(1, Ordering::Relaxed),
                (_, Amount::Requests(_)) => {
                    ((latencies.len() as u64 + 1) * self.visitors + visitor) % self.case.objects
                }
                _ => rand::random_range(0..self.case.objects),
            });
            let length = connection.ask(&path, &self.question).await?;
            ensure!(length == self.case.response().1.len(), "{path} has {length} bytes");
            latencies.push(start.elapsed());
        }
        Ok(latencies)
    }

    /// Waits until a visitor's next request is due, if there is one. Returns the time from which its latency counts.
    async fn turn(&self, visitor: u64, sent: u64) -> Option<Instant> {
        let now = Instant::now();
        match self.amount {
            Amount::During(time) => (now < self.began + time).then_some(now),
            Amount::Requests(requests) => (sent * self.visitors < requests).then_some(now),
            Amount::AtRate(rate, time) => {
                let due =
                    self.began + Duration::from_secs_f64((sent * self.visitors + visitor) as f64 / rate);
                if due >= self.began + time {
                    return None;
                }
                // The wait for the previous response is the server's fault, and a late timer is not.
                if due <= now {
                    return Some(due);
                }
                sleep_until(due).await;
                Some(Instant::now())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stall_counts_against_the_requests_that_it_delays() {
        let (ms, began) = (Duration::from_millis, Instant::now());
        let (question, amount) = (question(Case::SMALL).expect("is valid"), Amount::AtRate(8.0, ms(1000)));
        let visits = Visits { case: Case::SMALL, question, amount, visitors: 2, began, next: 0.into() };
        assert_eq!(visits.turn(1, 0).await, Some(began + ms(125)));
        tokio::time::advance(ms(2000)).await;
        assert_eq!(visits.turn(1, 3).await, Some(began + ms(875)));
        assert_eq!(visits.turn(0, 4).await, None);
    }
}
