//! The accept loop of every TCP and QUIC listener, and the drain of its connections.

use std::{
    io::{
        self,
        ErrorKind::{ConnectionAborted, ConnectionReset},
    },
    net::SocketAddr,
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpStream},
    task::{JoinError, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::metrics::Counter;

/// The pause when the system is out of files or memory, because an immediate retry would fail again.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// A source of connections.
pub trait Listener {
    type Incoming;

    /// Returns `None` once the listener is closed. It is cancel safe.
    fn next(&self) -> impl Future<Output = Option<io::Result<Self::Incoming>>> + Send;

    fn address(&self) -> io::Result<SocketAddr>;
}

/// The tasks of a listener's open connections. Dropping this aborts them.
pub struct Connections(JoinSet<()>);

/// The fate of the connections that were open when a drain began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    pub finished: usize,
    pub aborted: usize,
}

/// Accepts until `stop`. For each connection, `admit` returns the task that serves it, or `None` to refuse it.
pub async fn accept<L: Listener, Task: Future<Output = ()> + Send + 'static>(
    listener: &L,
    stop: &CancellationToken,
    errors: Option<&Counter>,
    mut admit: impl FnMut(L::Incoming) -> Option<Task>,
) -> Connections {
    let mut tasks = JoinSet::new();
    loop {
        // A flood of QUIC handshakes would otherwise never yield.
        tokio::task::consume_budget().await;
        tokio::select! {
            // After the stop, a waiting client stays in the backlog, where the next process may find it.
            biased;
            () = stop.cancelled() => break,
            Some(ended) = tasks.join_next() => log_panic(ended),
            next = listener.next() => match next {
                Some(Ok(incoming)) => tasks.extend(admit(incoming)),
                // The client left before it was accepted.
                Some(Err(error)) if matches!(error.kind(), ConnectionAborted | ConnectionReset) => {}
                Some(Err(error)) => {
                    errors.into_iter().for_each(Counter::increment);
                    let address = listener.address().ok().map(tracing::field::display);
                    tracing::warn!(address, %error, "a listener cannot accept connections for a moment");
                    sleep(ERROR_PAUSE).await;
                }
                None => break,
            },
        }
    }
    Connections(tasks)
}

impl Connections {
    /// Waits up to `limit` for the connections to end, and aborts the rest.
    pub async fn drain(self, limit: Duration) -> Drained {
        self.drain_until(sleep(limit)).await
    }

    #[doc(hidden)]
    pub async fn drain_until(mut self, limit: impl Future) -> Drained {
        let drained = self.wait_until(limit).await;
        self.abort().await;
        drained
    }

    /// The first half of [`Self::drain`].
    pub async fn wait(&mut self, limit: Duration) -> Drained {
        self.wait_until(sleep(limit)).await
    }

    #[doc(hidden)]
    pub async fn wait_until(&mut self, limit: impl Future) -> Drained {
        let before = self.0.len();
        let ended = async {
            while let Some(ended) = self.0.join_next().await {
                log_panic(ended);
            }
        };
        // A timeout shows in the tasks that are left.
        tokio::select! {
            biased;
            () = ended => {}
            _ = limit => {}
        }
        Drained { finished: before - self.0.len(), aborted: self.0.len() }
    }

    pub async fn abort(mut self) {
        self.0.shutdown().await;
    }
}

impl Listener for TcpListener {
    type Incoming = (TcpStream, SocketAddr);

    async fn next(&self) -> Option<io::Result<Self::Incoming>> {
        Some(self.accept().await)
    }

    fn address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

impl Listener for quinn::Endpoint {
    type Incoming = quinn::Incoming;

    async fn next(&self) -> Option<io::Result<Self::Incoming>> {
        self.accept().await.map(Ok)
    }

    fn address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

pub fn log_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "the task of a connection panicked");
    }
}
