//! Long connections that clients hold while routes change: downloads, uploads, WebSockets and HTTP/3.
//!
//! 1. [`Held::open`] opens them, and learns from the origin which node has each.
//! 2. [`Held::during`] asks the routers where their packets go while something happens.
//! 3. [`Held::tally`] waits until each has proved that it works or has ended, and tells their fates.
//!
//! No connection is retried, and every byte is verified.

mod connection;
mod http1;
mod http3;
mod plan;
mod tally;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use self::connection::{Connection, Dialer};
#[cfg(test)]
pub use self::tally::{End, Fate};
pub use self::{
    plan::{Plan, service},
    tally::{Cause, Tally},
};
use super::Fixture;
use crate::net::anycast::trace::Flow;

/// The interval at which routes are traced.
const TRACE_EVERY: Duration = Duration::from_millis(500);
const STEP: Duration = Duration::from_millis(50);
/// More simultaneous handshakes would delay the open connections.
const OPENING_MAX: usize = 8;
/// One piece may be under way and a second needs no acknowledgement, so the third proves that both directions work.
const PROVING_PIECES: u64 = 3;
/// This exceeds the limit of a drain, after which a node withdraws its routes.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(120);

/// The connections close when this is dropped.
pub struct Held<'a> {
    fixture: &'a Fixture,
    dialer: Dialer,
    connections: Vec<Connection>,
}

/// The connections that are replaced by new ones. Those that have ended always are.
#[derive(Clone, Copy, Debug)]
pub enum Renew {
    Ended,
    Half,
    All,
}

impl<'a> Held<'a> {
    pub async fn open(fixture: &'a Fixture, plans: Vec<Plan>) -> Result<Self> {
        let mut held = Self { fixture, dialer: Dialer::new(fixture)?, connections: Vec::new() };
        held.add(plans).await?;
        Ok(held)
    }

    /// Closes connections and opens others of the same kinds, at the nodes that routes lead to now.
    pub async fn renew(&mut self, which: Renew) -> Result<()> {
        let mut plans = Vec::new();
        for (number, connection) in std::mem::take(&mut self.connections).into_iter().enumerate() {
            let is_chosen = match which {
                Renew::Ended => false,
                // Neighbours differ in their family, so they stay together.
                Renew::Half => number % 4 < 2,
                Renew::All => true,
            };
            if is_chosen || connection.has_ended() {
                plans.push(connection.plan);
            } else {
                self.connections.push(connection);
            }
        }
        self.add(plans).await
    }

    async fn add(&mut self, plans: Vec<Plan>) -> Result<()> {
        let opening = stream::iter(plans).map(|plan| self.dialer.open(plan)).buffered(OPENING_MAX);
        let opened: Vec<Connection> = opening.try_collect().await?;
        self.connections.extend(opened);
        self.trace().await
    }

    /// Notes which connections move while `event` runs.
    pub async fn during<T>(&mut self, event: impl Future<Output = Result<T>>) -> Result<T> {
        let mut event = std::pin::pin!(event);
        let tracing = async {
            loop {
                sleep(TRACE_EVERY).await;
                if let Err(error) = self.trace().await {
                    return error;
                }
            }
        };
        tokio::select! {
            done = &mut event => done,
            // The event ends first, so that it leaves no fault behind.
            error = tracing => event.await.and(Err(error)),
        }
    }

    /// Waits until routes lead every connection to another node than these.
    pub async fn until_routed_away(&mut self, nodes: &[String]) -> Result<()> {
        let began = Instant::now();
        loop {
            self.trace().await?;
            let is_away =
                |connection: &Connection| connection.route.as_ref().is_some_and(|node| !nodes.contains(node));
            if self.connections.iter().all(is_away) {
                return Ok(());
            }
            ensure!(
                began.elapsed() < LEAVE_TIMEOUT,
                "after {LEAVE_TIMEOUT:?} routes still lead to {nodes:?}"
            );
            sleep(TRACE_EVERY).await;
        }
    }

    /// Moves each HTTP/3 connection to a new port among the clients of this provider.
    pub async fn migrate(&mut self, provider: usize) -> Result<()> {
        for connection in &mut self.connections {
            self.dialer.migrate(connection, provider)?;
        }
        self.trace().await
    }

    /// The node of each connection.
    pub fn nodes(&self) -> impl Iterator<Item = &String> {
        self.connections.iter().map(|connection| &connection.node)
    }

    /// The bytes that all connections have carried.
    pub fn bytes(&self) -> u64 {
        self.connections
            .iter()
            .map(|connection| connection.pieces() * connection.plan.pieces.piece_bytes as u64)
            .sum()
    }

    /// Tells what has happened to each connection since it was opened or last tallied.
    pub async fn tally(&mut self) -> Result<Tally> {
        self.trace().await?;
        let before: Vec<u64> = self.connections.iter().map(Connection::pieces).collect();
        for (connection, before) in self.connections.iter().zip(before) {
            // A silent connection ends by its own timeout.
            while !connection.has_ended() && connection.pieces() < before + PROVING_PIECES {
                sleep(STEP).await;
            }
        }
        Ok(Tally { fates: self.connections.iter_mut().map(Connection::take_fate).collect() })
    }

    async fn trace(&mut self) -> Result<()> {
        let flows: Vec<Flow> = self.connections.iter().map(|connection| connection.flow).collect();
        let net = self.fixture.net().clone();
        let reached = spawn_blocking(move || net.trace(&flows)).await?.context("cannot trace routes")?;
        for (connection, node) in self.connections.iter_mut().zip(reached) {
            if let Some(node) = node {
                connection.note_route(&self.fixture.names()[node]);
            }
        }
        Ok(())
    }
}
