//! A node's side of its session with one agent.

use std::{io, net::IpAddr, sync::Arc};

use futures_util::FutureExt;
use parking_lot::Mutex;
use starling_origin::connector::{Opened, SCHEMES};
use tokio::{
    io::{AsyncReadExt, ReadHalf, WriteHalf, split},
    sync::{Notify, watch},
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use super::{carried::Carried, directory::Directory, stock::Stock};
use crate::wire::{
    self, Connect, DialError, Instance, PING_EVERY, SHORT_BYTES_MAX, SILENCE_MAX, Signal, Tls,
};

/// The nodes share this many spares of an idle agent, each within the two limits.
const SPARES_IN_ALL: usize = 128;
const SPARES_MIN: usize = 2;
const SPARES_MAX: usize = 16;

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
    spare_taken: Notify,
    heard: Mutex<Instant>,
}

impl Session {
    pub(super) fn new(id: u64, mut instance: Instance, address: IpAddr, revoked: CancellationToken) -> Self {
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
            revoked,
            spare_taken: Notify::new(),
            heard: Mutex::new(Instant::now()),
        }
    }

    /// Whether a ping is overdue.
    pub(super) fn is_quiet(&self) -> bool {
        self.heard.lock().elapsed() > 2 * PING_EVERY
    }

    /// Runs the session, and returns why it has ended.
    pub(super) async fn run(
        &self,
        tls: Tls,
        directory: watch::Receiver<Arc<Directory>>,
        stop: &CancellationToken,
    ) -> String {
        let (reader, writer) = split(tls);
        let outcome = tokio::select! {
            outcome = self.read_signals(reader) => outcome,
            outcome = self.write_signals(writer, directory, stop) => outcome,
            () = self.lost.cancelled() => Err(io::Error::other("it has connected anew")),
        };
        self.ended.cancel();
        match outcome {
            Ok(()) => "it was stopped".to_owned(),
            Err(error) => {
                self.lost.cancel();
                wire::printable(&error.to_string())
            }
        }
    }

    /// Opens a connection to the agent's target, which must speak `scheme`.
    pub(super) async fn open(&self, scheme: &str) -> Result<Opened, DialError> {
        let target = &self.instance.target;
        let spoken = SCHEMES.iter().find(|(_, behind)| target.split(':').next() == Some(*behind));
        let (written, spoken) = spoken.unwrap_or(&SCHEMES[0]);
        if *spoken != scheme {
            return Err(DialError::Refused(format!(
                "leads to {target}, so its origin must begin with {written}://"
            )));
        }
        let tls = self.ended.run_until_cancelled(self.connect()).await.ok_or(DialError::Away)??;
        Ok(Opened {
            carrier: Box::new(Carried::new(tls, self.revoked.child_token(), self.lost.child_token())),
            target: target.clone(),
            retired: self.ended.clone(),
        })
    }

    async fn connect(&self) -> Result<Tls, DialError> {
        loop {
            let spare = self.stock.lock().take(Instant::now());
            self.spare_taken.notify_one();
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

    async fn read_signals(&self, mut reader: ReadHalf<Tls>) -> io::Result<()> {
        loop {
            let signal: Signal =
                wire::within(SILENCE_MAX, wire::receive(&mut reader, SHORT_BYTES_MAX)).await?;
            if matches!(signal, Signal::Leaving) {
                return Ok(());
            }
            *self.heard.lock() = Instant::now();
        }
    }

    async fn write_signals(
        &self,
        mut writer: WriteHalf<Tls>,
        mut directory: watch::Receiver<Arc<Directory>>,
        stop: &CancellationToken,
    ) -> io::Result<()> {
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
                () = self.spare_taken.notified() => continue,
                Ok(()) = directory.changed() => Signal::Nodes(directory.borrow().nodes.clone()),
                _ = ticks.tick() => {
                    // A spare has something to read only when it is closed.
                    self.stock.lock().ready.retain_mut(|spare| spare.read_u8().now_or_never().is_none());
                    Signal::Ping
                }
            };
            wire::within(SILENCE_MAX, wire::send(&mut writer, &signal)).await?;
            if matches!(signal, Signal::Revoked | Signal::Leaving) {
                return Ok(());
            }
        }
    }
}
