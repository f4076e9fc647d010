//! The memory and the threads for derived objects.
//!
//! A job waits before it reads its original, so only the next few jobs hold theirs. It then waits for a thread, and last for
//! the memory of its codecs, which running jobs return without waiting for anything.

use std::{pin::pin, time::Duration};

use parking_lot::Mutex;
use starling_base::{
    handler::BodyError,
    memory::{Lease, Use, budget},
    pool::Class,
};
use starling_cache::coding::Stream;
use tokio::time::{Instant, timeout};

use super::bodies::{Collected, collect};

/// A visitor is better served by the original than by a longer wait.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// After this long, an original keeps only the room that it has filled, so a slow origin does not hold up the others.
const SLOW: Duration = Duration::from_secs(1);
/// So much of originals is read ahead for each thread.
const AHEAD_BYTES: u64 = 64 << 20;

/// Waits until an original of this length may be read. `None` if that takes too long.
pub(crate) async fn admit(bytes: u64) -> Option<Lease> {
    let mut lease = budget().lease(Use::Originals);
    lease
        .wait_for(bytes, ahead_bytes().max(bytes + ahead_bytes() / 2), Instant::now() + WAIT_MAX)
        .await
        .then_some(lease)
}

/// Reads an original for as long as the lease can grow with it. Also returns how many bytes it has read.
pub(crate) async fn read(
    body: Stream,
    lease: &mut Lease,
    bytes_max: u64,
) -> Result<(Collected, u64), BodyError> {
    let state = Mutex::new((lease, 0));
    let mut reading = pin!(collect(body, |bytes| {
        let (lease, read) = &mut *state.lock();
        *read = bytes as u64;
        *read <= bytes_max && lease.grow_to(*read)
    }));
    let trim = || {
        let (lease, read) = &mut *state.lock();
        lease.set(*read);
        *read
    };
    if let Ok(collected) = timeout(SLOW, &mut reading).await {
        return Ok((collected?, trim()));
    }
    trim();
    Ok((reading.await?, trim()))
}

/// Runs a short job that copies so many bytes of an original. `None` if it got no thread in time, or panicked.
pub(crate) async fn look<T: Send + 'static>(
    bytes: usize,
    job: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let turn = Class::Originals.turn(Instant::now() + WAIT_MAX).await.ok()?;
    let copy = budget().charge(Use::Originals, bytes as u64);
    turn.run(move || (job(), copy).0).await
}

/// Runs a long job that allocates so many bytes. `None` if it got no thread or no memory in time, or panicked.
pub(crate) async fn make<T: Send + 'static>(
    bytes: u64,
    job: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (deadline, mut lease) = (Instant::now() + WAIT_MAX, budget().lease(Use::Codecs));
    let turn = Class::Codecs.turn(deadline).await.ok()?;
    if !lease.wait_for(bytes, u64::MAX, deadline).await {
        return None;
    }
    turn.run(move || (job(), lease).0).await
}

fn ahead_bytes() -> u64 {
    (AHEAD_BYTES * Class::Codecs.threads() as u64).min(budget().room_bytes() / 8)
}
