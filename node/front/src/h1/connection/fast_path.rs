//! Serves requests through the edge's fast path.

use bytes::Buf;
use http::Version;
use starling_base::handler::{ClientBody, FieldSink, Handler, PlainGet};

use super::{
    super::{incoming::Pump, respond::Responder, write},
    After, Connection, Next,
};
use crate::{plain, slow_reader::SlowReaderGuard, target, transport::Transport};

impl<T: Transport> Connection<T> {
    /// Tries the fast path. Returns `None` for a request that is not plain.
    pub(super) fn fast_path<H: Handler>(&mut self, head_bytes: usize, handler: &H) -> Option<Next> {
        let client = &*self.client;
        if self.served + 1 >= client.shared.limits.requests_per_connection_max || client.is_leaving() {
            return None;
        }
        let (target, fields) = plain::read(&self.wire.input[..head_bytes])?;
        let authority = target::authority(fields.host?).ok()?;
        target::check(target.as_bytes()).ok()?;
        client.check_directed(&authority).ok()?;
        let takes_file = self.wire.io.as_cleartext().is_some();
        let request = PlainGet { takes_file, ..fields.request(client, Version::HTTP_11, &authority, target) };
        let begun = self.wire.output.len();
        write::begin(&mut self.wire.output);
        let body = handler.fast_path(&request, &mut self.wire.output);
        Some(self.conclude(body, begun, head_bytes).unwrap_or(Next::Plain(head_bytes)))
    }

    /// Tries the tiered path for a plain request that the fast path has checked and declined.
    pub(super) async fn tiered_path<H: Handler>(&mut self, head_bytes: usize, handler: &H) -> Option<Next> {
        let (target, fields) = plain::read(&self.wire.input[..head_bytes])?;
        let authority = target::authority(fields.host?).ok()?;
        let request = fields.request(&self.client, Version::HTTP_11, &authority, target);
        let begun = self.wire.output.len();
        write::begin(&mut self.wire.output);
        let body = handler.tiered_path(&request, &mut self.wire.output).await;
        self.is_last = body.is_some() && self.client.is_leaving();
        if self.is_last {
            self.wire.output.put(b"connection", b"close");
        }
        self.conclude(body, begun, head_bytes)
    }

    /// Ends the head of a hit and consumes its request, or takes back the output from `begun` on.
    #[inline]
    fn conclude(&mut self, body: Option<ClientBody>, begun: usize, head_bytes: usize) -> Option<Next> {
        let Some(body) = body else {
            self.wire.output.truncate(begun);
            return None;
        };
        write::end(&mut self.wire.output);
        self.wire.input.advance(head_bytes);
        self.served += 1;
        Some(Next::FastPath(body))
    }

    /// Sends an answer whose head is written.
    pub(super) async fn hand_over(&mut self, mut body: ClientBody) -> After {
        self.timer.clear();
        self.client.shared.counters.requests_http11.increment();
        let mut responder = Responder {
            wire: &mut self.wire,
            timer: &mut self.timer,
            pump: &mut Pump::none(),
            client: &self.client,
            rate_guard: SlowReaderGuard::default(),
            is_input_broken: false,
        };
        let sent = match body.as_file() {
            Some((file, bytes)) => responder.file(&file, bytes, &mut body).await,
            None => responder.whole(body.take_full().unwrap_or_default(), &mut body).await,
        };
        match sent {
            Ok(()) => {
                body.finish();
                if self.is_last { After::Linger } else { After::GoOn }
            }
            Err(cut) => {
                cut.count(&self.shared().counters);
                After::Reset
            }
        }
    }
}
