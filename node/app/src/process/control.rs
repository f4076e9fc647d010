//! The runtime of the control plane: gossip, Raft, leases and the replication of purges.
//!
//! A runtime serves its tasks in turn, so among the clients' tasks each step of a heartbeat would wait for all busy
//! connections. Threads of their own mostly sleep, and the kernel runs them soon after they wake.

use std::{io, time::Duration};

use starling_base::machine::cores;
use tokio::runtime::{Builder, Handle, Runtime};

pub const THREAD_NAME: &str = "control";
/// A thread that is blocked on a hung disk cannot be cancelled.
const END_TIMEOUT: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CONTROL: Handle;
}

/// Runs a node on `clients`, and its control plane on new threads.
pub fn block_on<F: Future>(clients: &Runtime, node: F) -> io::Result<F::Output> {
    // Each event would wake a second thread too, which has nothing to gain on two cores.
    let threads = if cores() <= 2 { 1 } else { (cores() / 8).clamp(2, 8) };
    let control =
        Builder::new_multi_thread().worker_threads(threads).thread_name(THREAD_NAME).enable_all().build()?;
    let output = clients.block_on(CONTROL.scope(control.handle().clone(), node));
    control.shutdown_timeout(END_TIMEOUT);
    Ok(output)
}

/// The runtime for the control plane of the node that is starting. A node inside another program has only that program's.
pub fn runtime() -> Handle {
    CONTROL.try_with(Handle::clone).unwrap_or_else(|_| Handle::current())
}
