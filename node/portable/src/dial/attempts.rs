//! Tries several ways to one end, without waiting long for a silent one.

use std::{io, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

/// The head start of one of a server's addresses (RFC 8305 section 5).
pub const ADDRESS_HEAD_START: Duration = Duration::from_millis(250);

/// Begins each attempt when an earlier one has failed or had its head start. Returns the first success, or all errors.
pub async fn first_success<T, E>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
    head_start: Duration,
) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        match timeout(head_start, running.next()).await {
            Ok(Some(Ok(success))) => return Ok(success),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => return Err(errors),
            Err(_) => {}
        }
    }
}

/// Connects to the first address of `HOST:PORT` that answers.
pub async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let attempts = lookup_host(address).await?.map(TcpStream::connect).collect();
    let last = |mut errors: Vec<io::Error>| {
        errors.pop().unwrap_or_else(|| io::Error::other("the name has no address"))
    };
    let socket = first_success(attempts, ADDRESS_HEAD_START).await.map_err(last)?;
    socket.set_nodelay(true)?;
    Ok(socket)
}
