//! Defers SIGINT and SIGTERM, so that a program can stop its servers and remove its files.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use anyhow::{Context, Result};
use tokio::{
    runtime::Runtime,
    signal::unix::{SignalKind, signal},
};

pub struct Interrupt {
    has_arrived: Arc<AtomicBool>,
    /// The thread that waits for the signals. It may run other tasks, too.
    pub runtime: Runtime,
}

impl Interrupt {
    pub fn listen() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let has_arrived = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_arrived);
        let inside = runtime.enter();
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot wait for SIGINT")?;
        let mut terminate = signal(SignalKind::terminate()).context("cannot wait for SIGTERM")?;
        runtime.spawn(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            flag.store(true, Ordering::Relaxed);
        });
        drop(inside);
        Ok(Self { has_arrived, runtime })
    }

    /// Fails after SIGINT or SIGTERM. Callers check it between steps to clean up in order.
    pub fn go_on(&self) -> Result<()> {
        anyhow::ensure!(!self.has_arrived.load(Ordering::Relaxed), "interrupted");
        Ok(())
    }
}
