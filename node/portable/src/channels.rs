//! Deadlock-free waiting on a `watch` channel.
//!
//! Tokio's `Receiver::wait_for` and `borrow` return a read guard. The guard blocks senders, and a blocked sender blocks
//! later readers. A task that holds a guard and reads the channel again can therefore deadlock, and soon all threads
//! do. This module returns no guards, and clippy forbids `wait_for` elsewhere. Drop the result of `borrow` before
//! calling anything that may read the same channel.

use tokio::sync::watch::{Receiver, error::RecvError};

/// Waits for a value that satisfies `is_so`, and returns a copy. An error means that the channel is closed.
///
/// `is_so` runs under the channel's lock, so it must read only its argument.
pub async fn seen<T: Clone>(
    channel: &mut Receiver<T>,
    is_so: impl FnMut(&T) -> bool,
) -> Result<T, RecvError> {
    #[expect(clippy::disallowed_methods, reason = "the lock ends with this line")]
    channel.wait_for(is_so).await.map(|value| value.clone())
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[tokio::test]
    async fn a_seen_value_blocks_no_sender() {
        let (sender, mut channel) = watch::channel(1);
        let value = seen(&mut channel, |value| *value == 1).await;
        // A retained guard would deadlock here.
        sender.send_replace(2);
        assert_eq!((value.expect("it is there"), *channel.borrow()), (1, 2));
        drop(sender);
        assert!(seen(&mut channel, |value| *value == 3).await.is_err());
    }
}
