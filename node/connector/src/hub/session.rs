//! A node's side of its session with one agent.

use std::{collections::VecDeque, future::pending, io, net::IpAddr, sync::Arc};

use futures_util::FutureExt;
use parking_lot::Mutex;
use starling_agent::wire::{
    self, Connect, DialError, Instance, PING_EVERY, Round, SHORT_BYTES_MAX, SILENCE_MAX, Signal, Tls,
};
use starling_origin::connector::{ConnectionGroup, Opened};
use tokio::{
    io::{AsyncReadExt, ReadHalf, WriteHalf, split},
    sync::{Notify, watch},
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use super::{carried::Carried, connector::Connector, directory::Directory, stock::Stock};

/// The nodes share this many spares of an idle agent, each within the two limits.
const SPARES_IN_ALL: usize = 128;
const SPARES_MIN: usize = 2;
const SPARES_MAX: usize = 16;
/// The rounds of a stop that may wait for their requests at one time. An agent needs three at most.
const ROUNDS_MAX: usize = 8;

pub(super) struct Session {
    pub(super) id: u64,
    pub(super) instance: Instance,
    pub(super) address: IpAddr,
    pub(super) stock: Mutex<Stock<Tls>>,
    /// The session has ended without notice.
    pub(super) lost: CancellationToken,
    /// The session has ended in any way.
    ended: CancellationToken,
    revoked: CancellationToken,
    /// Ends the session's connections, whatever they carry.
    cut_off: CancellationToken,
    /// There may be spares to order, or a round to wait for.
    has_work: Notify,
    availability_changed: Arc<Notify>,
    heard: Mutex<Instant>,
    rounds: Mutex<Rounds>,
}

/// How far the agent's stop has come, and the connections of each of its rounds.
#[derive(Default)]
struct Rounds {
    current: Round,
    /// New connections join this group.
    group: ConnectionGroup,
    /// The groups that still have requests, each with the number of the round that has closed it.
    closed: VecDeque<(u32, ConnectionGroup)>,
}

/// Why a session has ended.
pub(super) enum End {
    AgentStopped,
    /// The node is stopping, or has revoked the connector.
    ByNode,
    Lost(io::Error),
}

impl Session {
    pub(super) fn new(id: u64, mut instance: Instance, address: IpAddr, connector: &Connector) -> Self {
        instance.target = wire::printable(&instance.target);
        instance.version = wire::printable(&instance.version);
        let lost = CancellationToken::new();
        Self {
            id,
            instance,
            address,
            stock: Mutex::new(Stock::new()),
            ended: lost.child_token(),
            lost,
            revoked: connector.revoked.clone(),
            cut_off: connector.revoked.child_token(),
            has_work: Notify::new(),
            availability_changed: Arc::clone(&connector.changed),
            heard: Mutex::new(Instant::now()),
            rounds: Mutex::default(),
        }
    }

    /// Whether a ping is overdue.
    pub(super) fn is_quiet(&self) -> bool {
        self.heard.lock().elapsed() > 2 * PING_EVERY
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.rounds.lock().current != Round::default()
    }

    pub(super) fn takes_dials(&self) -> bool {
        !self.ended.is_cancelled() && !self.rounds.lock().current.is_paused
    }

    /// Makes further requests dial, so that they can go to another agent.
    pub(super) fn retire_connections(&self) {
        self.rounds.lock().group.retire();
    }

    /// Ends the WebSockets and event streams as soon as no other request is in progress.
    pub(super) async fn cut_off_when_drained(&self) {
        let group = self.rounds.lock().group.clone();
        group.close();
        group.drained().await;
        self.cut_off.cancel();
    }

    pub(super) async fn run(
        &self,
        tls: Tls,
        directory: watch::Receiver<Arc<Directory>>,
        stop: &CancellationToken,
    ) -> End {
        let (reader, writer) = split(tls);
        let outcome = tokio::select! {
            outcome = self.read_signals(reader) => outcome,
            outcome = self.write_signals(writer, directory, stop) => outcome,
            () = self.lost.cancelled() => Err(io::Error::other("it has connected anew")),
        };
        self.ended.cancel();
        self.retire_connections();
        outcome.unwrap_or_else(|error| {
            self.lost.cancel();
            // An agent that has announced its stop just exits.
            if self.is_stopping() { End::AgentStopped } else { End::Lost(error) }
        })
    }

    /// Opens a connection to the agent's target, which must speak `scheme`.
    pub(super) async fn open(&self, scheme: &str) -> Result<Opened, DialError> {
        let target = &self.instance.target;
        let (written, spoken) = self.instance.schemes();
        if spoken != scheme {
            return Err(DialError::Refused(format!(
                "leads to {target}, so its origin must begin with {written}://"
            )));
        }
        let counter = {
            let rounds = self.rounds.lock();
            if rounds.current.is_paused {
                return Err(DialError::Away);
            }
            rounds.group.join().ok_or(DialError::Away)?
        };
        let tls = self.ended.run_until_cancelled(self.connect()).await.ok_or(DialError::Away)??;
        Ok(Opened {
            carrier: Box::new(Carried::new(tls, self.cut_off.child_token(), self.lost.child_token())),
            target: target.clone(),
            counter,
        })
    }

    async fn connect(&self) -> Result<Tls, DialError> {
        loop {
            let spare = self.stock.lock().take(Instant::now());
            self.has_work.notify_one();
            let mut tls = spare.await.map_err(|_| DialError::Away)?;
            let confirmed = async {
                wire::send(&mut tls, &Connect {}).await?;
                wire::receive::<Result<(), String>>(&mut tls, SHORT_BYTES_MAX).await
            };
            match confirmed.await {
                Ok(Ok(())) => return Ok(tls),
                Ok(Err(why)) => {
                    let why = format!("cannot reach {}: {}", self.instance.target, wire::printable(&why));
                    return Err(DialError::Refused(why));
                }
                // A proxy may close an idle connection at any time.
                Err(error) => tracing::debug!(%error, "a spare connection of a connector has failed"),
            }
        }
    }

    async fn read_signals(&self, mut reader: ReadHalf<Tls>) -> io::Result<End> {
        loop {
            match wire::within(SILENCE_MAX, wire::receive(&mut reader, SHORT_BYTES_MAX)).await? {
                Signal::Leaving => return Ok(End::AgentStopped),
                Signal::Stopping(round) => self.enter_round(round)?,
                _ => {}
            }
            *self.heard.lock() = Instant::now();
        }
    }

    fn enter_round(&self, round: Round) -> io::Result<()> {
        let mut rounds = self.rounds.lock();
        if round.number != rounds.current.number {
            if rounds.closed.len() >= ROUNDS_MAX {
                return Err(io::Error::other("it has begun too many rounds of its stop"));
            }
            let group = std::mem::take(&mut rounds.group);
            group.close();
            rounds.closed.push_back((round.number, group));
            self.has_work.notify_one();
        }
        rounds.current = round;
        self.availability_changed.notify_waiters();
        Ok(())
    }

    /// Waits until the oldest closed group has no request, and returns the number of its round. Cancel-safe.
    async fn next_drained_round(&self) -> u32 {
        let oldest = self.rounds.lock().closed.front().cloned();
        let Some((number, group)) = oldest else { return pending().await };
        group.drained().await;
        self.rounds.lock().closed.pop_front();
        number
    }

    async fn write_signals(
        &self,
        mut writer: WriteHalf<Tls>,
        mut directory: watch::Receiver<Arc<Directory>>,
        stop: &CancellationToken,
    ) -> io::Result<End> {
        let mut ticks = interval(PING_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let share = SPARES_IN_ALL / directory.borrow().nodes.len().max(1);
            let count = self.stock.lock().order(share.clamp(SPARES_MIN, SPARES_MAX), Instant::now());
            if count > 0 {
                wire::within(SILENCE_MAX, wire::send(&mut writer, &Signal::Spares(count))).await?;
            }

            let signal = tokio::select! {
                () = self.revoked.cancelled() => Signal::Revoked,
                () = stop.cancelled() => Signal::Leaving,
                () = self.has_work.notified() => continue,
                round = self.next_drained_round() => Signal::Drained(round),
                Ok(()) = directory.changed() => Signal::Nodes(directory.borrow().nodes.clone()),
                _ = ticks.tick() => {
                    // A spare has something to read only when it is closed.
                    self.stock.lock().ready.retain_mut(|spare| spare.read_u8().now_or_never().is_none());
                    Signal::Ping
                }
            };
            wire::within(SILENCE_MAX, wire::send(&mut writer, &signal)).await?;
            if matches!(signal, Signal::Revoked | Signal::Leaving) {
                return Ok(End::ByNode);
            }
        }
    }
}
