//! Fills a server's cache over several connections, with one request at a time on each.

use std::{
    io::{BufReader, Write},
    net::SocketAddr,
    thread,
};

use anyhow::{Result, ensure};

use crate::{client, origin};

const CONNECTIONS: usize = 32;

/// Requests each numbered object once. Fails unless every response is complete and correct.
pub fn fill(addr: SocketAddr, bytes: usize, numbers: impl Iterator<Item = u64> + Clone + Send) -> Result<()> {
    let expected = &origin::body(bytes);
    let shares = (0..CONNECTIONS).map(|first| numbers.clone().skip(first).step_by(CONNECTIONS));
    in_parallel(shares, |share| ask(addr, expected, share))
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

fn ask(addr: SocketAddr, expected: &[u8], numbers: impl Iterator<Item = u64>) -> Result<()> {
    let mut connection = BufReader::with_capacity(64 << 10, client::connect(addr)?);
    for number in numbers {
        connection
            .get_mut()
            .write_all(client::request(&origin::numbered(expected.len(), number)).as_bytes())?;
        let answer = client::read_answer(&mut connection)?;
        let is_right = answer.status == 200 && answer.body == expected;
        ensure!(is_right, "object {number}: status {} or a wrong body", answer.status);
    }
    Ok(())
}
