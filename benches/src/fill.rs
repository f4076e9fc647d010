//! Fills a server's cache over several connections, with one request at a time on each.

use std::{
    io::{BufReader, Read, Write},
    net::SocketAddr,
    thread,
};

use anyhow::{Context, Result};

use crate::{cases::Case, client, origin};

const CONNECTIONS: usize = 32;

/// [`request_each`] for plain objects of this length, without TLS.
pub fn fill(addr: SocketAddr, bytes: usize, numbers: impl Iterator<Item = u64> + Clone + Send) -> Result<()> {
    request_each(|| client::connect(addr), Case { bytes, ..Case::SMALL }, numbers)
}

/// Requests each numbered object once. Fails unless every response is complete and correct.
pub fn request_each<S: Read + Write>(
    connect: impl Fn() -> Result<S> + Sync,
    case: Case,
    numbers: impl Iterator<Item = u64> + Clone + Send,
) -> Result<()> {
    let object = origin::body(case.bytes);
    let shares = (0..CONNECTIONS).map(|first| numbers.clone().skip(first).step_by(CONNECTIONS));
    in_parallel(shares, |share| {
        let mut connection = BufReader::with_capacity(64 << 10, connect()?);
        for number in share {
            connection.get_mut().write_all(case.request(number).as_bytes())?;
            let answer = client::read_answer(&mut connection)?;
            case.verify(&answer, &object).with_context(|| format!("object {number}"))?;
        }
        Ok(())
    })
}

/// Does the work for each share on a thread of its own.
pub fn in_parallel<T: Send>(
    shares: impl Iterator<Item = T>,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    thread::scope(|scope| {
        let threads: Vec<_> = shares.map(|share| scope.spawn(|| work(share))).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
