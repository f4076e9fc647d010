//! The receive windows, and a request body's part in them.
//!
//! `quinn` cannot change the window of a stream, so each has one that fits a long path. The connection's window bounds the
//! memory. It grows when bodies that are not being read could fill it, so that they stall no other request.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;

use super::{Link, request_reader::RequestReader};
use crate::stream::{
    body::{ChunkSource, Truncated},
    budget::{Loan, WindowBudget},
};

/// This carries as much as TCP does with Linux's default send buffer. A much larger window could hold over 1,024 gaps after a
/// burst of losses, at which `quinn` closes the connection.
pub(super) const STREAM_WINDOW: u32 = 3 << 20;
/// The window of a connection without a loan.
pub(super) const CONNECTION_WINDOW: u32 = 5 << 20;
/// Paused bodies leave this much to the other requests.
const ROOM_BYTES: u64 = 1 << 20;
/// Readers pause all the time for a moment, so only samples count.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// What the uploads of a connection share.
pub(super) struct Uploads {
    loan: Loan,
    /// How much can pile up in the streams whose readers do not wait for the client.
    paused_bytes: u64,
}

impl Uploads {
    pub fn new(budget: &WindowBudget) -> Self {
        Self { loan: Loan::new(budget), paused_bytes: 0 }
    }

    /// The loan that leaves `room` beside the paused bodies. `quinn` withholds up to an eighth of the window.
    fn loan_for(&self, room: u64) -> u32 {
        let window = u32::try_from((self.paused_bytes + room) * 8 / 7).unwrap_or(u32::MAX);
        window.saturating_sub(CONNECTION_WINDOW)
    }
}

/// Runs beside each request that has a body.
pub(super) async fn keep_room(link: &Link) -> Infallible {
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let mut uploads = link.uploads.lock();
        let wanted = uploads.loan_for(ROOM_BYTES);
        if uploads.loan.raise_to(wanted) > 0 {
            link.quic.set_receive_window((CONNECTION_WINDOW + uploads.loan.bytes()).into());
        }
    }
}

pub(super) struct RequestBody {
    reader: RequestReader,
    link: Arc<Link>,
    /// The most that the client may still send.
    bytes_left: u64,
    /// This body's part of [`Uploads::paused_bytes`].
    paused_bytes: u64,
}

impl RequestBody {
    pub fn new(reader: RequestReader, length: Option<u64>, link: Arc<Link>) -> Self {
        let mut body = Self { reader, link, bytes_left: length.unwrap_or(u64::MAX), paused_bytes: 0 };
        body.set_paused(true);
        body
    }

    fn set_paused(&mut self, is_paused: bool) {
        let bytes = if is_paused { self.bytes_left.min(STREAM_WINDOW.into()) } else { 0 };
        let before = std::mem::replace(&mut self.paused_bytes, bytes);
        if bytes != before {
            let mut uploads = self.link.uploads.lock();
            uploads.paused_bytes = uploads.paused_bytes - before + bytes;
        }
    }
}

impl ChunkSource for RequestBody {
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Truncated>>> {
        let polled = self.reader.poll_piece(cx);
        if let Poll::Ready(Some(Ok(piece))) = &polled {
            self.bytes_left = self.bytes_left.saturating_sub(piece.len() as u64);
        }
        self.set_paused(matches!(polled, Poll::Ready(Some(Ok(_)))));
        polled
    }

    fn is_held_back(&self) -> bool {
        let uploads = self.link.uploads.lock();
        uploads.loan_for(0) > uploads.loan.bytes()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.set_paused(false);
    }
}
