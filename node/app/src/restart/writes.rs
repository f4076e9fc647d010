//! The URLs and groups of writes that end in a former process go to the current one, which has the cache and the mesh to invalidate them in.

use std::{io, path::PathBuf, time::Duration};

use nix::unistd::geteuid;
use socket2::{Domain, Socket, Type};
use starling_edge::{Edge, PassedWrite};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{address_of, listen};

const PURPOSE: &str = "writes";
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// No process listens during a restart, and a failed one takes longest.
const SEND_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// Returns when the current process has invalidated what was written.
pub async fn send(data: PathBuf, write: PassedWrite) {
    let attempt = || async {
        let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
        socket.connect(&address_of(&data, PURPOSE)?)?;
        let mut stream = of_own_user(UnixStream::from_std(socket.into())?)?;
        stream.write_all(&serde_json::to_vec(&write)?).await?;
        stream.shutdown().await?;
        stream.read_u8().await
    };
    let until_taken = async {
        while attempt().await.is_err() {
            sleep(RETRY_EVERY).await;
        }
    };
    if timeout(SEND_TIMEOUT, until_taken).await.is_err() {
        tracing::warn!(?write, "no process has invalidated what a request has changed, so purge it");
    }
}

/// Runs until it is dropped.
pub async fn receive(data: PathBuf, edge: Edge) {
    match listen(&data, PURPOSE, Type::STREAM) {
        Ok(listener) => accept(&listener, &edge).await,
        Err(error) => tracing::warn!(%error, "a former process cannot report its writes"),
    }
}

async fn accept(listener: &UnixListener, edge: &Edge) {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = tasks.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(tasks.spawn(invalidate(stream, edge.clone()))),
                Err(_) => sleep(RETRY_EVERY).await,
            },
        }
    }
}

async fn invalidate(stream: UnixStream, edge: Edge) -> io::Result<()> {
    let mut stream = of_own_user(stream)?;
    let mut message = Vec::new();
    (&mut stream).take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await?;
    edge.invalidate_written(serde_json::from_slice(&message)?).await;
    stream.write_u8(b'\n').await
}

fn of_own_user(stream: UnixStream) -> io::Result<UnixStream> {
    let is_own = stream.peer_cred()?.uid() == geteuid().as_raw();
    if is_own { Ok(stream) } else { Err(io::ErrorKind::PermissionDenied.into()) }
}
