//! Sends entries to a member without waiting for its answers, so that a commit takes one round trip at any distance.
//!
//! A near member answers within [`GAP`], and so has one message at a time, with all entries since the last.

use std::{collections::VecDeque, time::Duration};

use futures_util::{
    Stream, StreamExt,
    future::BoxFuture,
    stream::{self, FuturesOrdered},
};
use openraft::raft::{AppendError, AppendResult};
use tokio::time::{Instant, sleep_until};

use super::{
    codec,
    network::Failed,
    types::{Append, Types},
};

/// The least time between two messages while one is unanswered.
const GAP: Duration = Duration::from_millis(25);
const UNANSWERED_MAX: usize = 16;
/// Further messages would only queue up behind these entries, and their calls would time out.
const UNANSWERED_BYTES_MAX: usize = 128 << 10;

type Answer = Result<AppendResult<Types>, Failed>;

/// Returns the answers in the order of the messages.
///
/// Each message is a call of its own, and may overtake the one before it. The member then reports a conflict, which says
/// nothing about its log. The stream ends instead, and Raft sends all that is unanswered again.
pub(super) fn pipelined<'a>(
    messages: impl Stream<Item = Append> + Send + Unpin + 'a,
    send: impl Fn(Append, usize) -> BoxFuture<'a, Answer> + Send + 'a,
) -> impl Stream<Item = Answer> + Send + 'a {
    let pipeline = Pipeline {
        messages: Some(messages),
        send,
        unanswered: FuturesOrdered::new(),
        sizes: VecDeque::new(),
        sent_at: Instant::now(),
    };
    let answers = stream::unfold(pipeline, |mut pipeline| async { Some((pipeline.next().await?, pipeline)) });
    let mut is_first = true;
    answers.take_while(move |answer| {
        let may_have_overtaken = !std::mem::take(&mut is_first);
        std::future::ready(!(may_have_overtaken && matches!(answer, Ok(Err(AppendError::Conflict { .. })))))
    })
}

struct Pipeline<'a, Messages, Sender> {
    /// It is `None` after the last.
    messages: Option<Messages>,
    /// It gets a message, and the bytes that the path has to carry until that has arrived.
    send: Sender,
    unanswered: FuturesOrdered<BoxFuture<'a, Answer>>,
    sizes: VecDeque<usize>,
    sent_at: Instant,
}

impl<'a, Messages, Sender> Pipeline<'a, Messages, Sender>
where
    Messages: Stream<Item = Append> + Unpin,
    Sender: Fn(Append, usize) -> BoxFuture<'a, Answer>,
{
    async fn next(&mut self) -> Option<Answer> {
        loop {
            let bytes: usize = self.sizes.iter().sum();
            let has_room = self.sizes.len() < UNANSWERED_MAX && bytes < UNANSWERED_BYTES_MAX;
            let may_send = has_room && self.messages.is_some();
            let message = async {
                if !self.sizes.is_empty() {
                    sleep_until(self.sent_at + GAP).await;
                }
                self.messages.as_mut()?.next().await
            };
            tokio::select! {
                biased;
                Some(answer) = self.unanswered.next() => {
                    self.sizes.pop_front();
                    return Some(answer);
                }
                message = message, if may_send => match message {
                    Some(message) => {
                        let size = codec::encode(&message.entries).map_or(0, |encoded| encoded.len());
                        self.unanswered.push_back((self.send)(message, bytes + size));
                        self.sizes.push_back(size);
                        self.sent_at = Instant::now();
                    }
                    None => self.messages = None,
                },
                else => return None,
            }
        }
    }
}
