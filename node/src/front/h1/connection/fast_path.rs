//! Serves requests through the edge's fast path.

use http::Version;

use super::{
    super::{incoming::Pump, respond::Responder, write},
    After, Connection,
};
use crate::{
    edge::types::{ClientBody, Handler, PlainGet},
    front::{plain, slow_reader::SlowReaderGuard, target, transport::Transport},
};

impl<T: Transport> Connection<T> {
    /// Tries the fast path. On a hit, writes the head and returns the body.
    pub(super) fn fast_path<H: Handler>(&mut self, head_bytes: usize, handler: &H) -> Option<ClientBody> {
        let client = &*self.client;
        if self.served + 1 >= client.shared.limits.requests_per_connection_max || client.is_leaving() {
            return None;
        }
        let (target, fields) = plain::read(&self.wire.input[..head_bytes])?;
        let authority = &*target::authority(fields.host?).ok()?;
        target::check(target.as_bytes()).ok()?;
        client.check_directed(authority).ok()?;
        let request = PlainGet {
            scheme: client.scheme,
            version: Version::HTTP_11,
            authority,
            target,
            accept_encoding: fields.accept_encoding,
            logged_headers: fields.logged,
            peer: client.peer,
            takes_file: self.wire.io.as_cleartext().is_some(),
        };
        let output = &mut self.wire.output;
        let begun = output.len();
        write::begin(output);
        let body = handler.fast_path(&request, output);
        match body {
            Some(_) => write::end(output),
            None => output.truncate(begun),
        }
        body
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
                After::GoOn
            }
            Err(cut) => {
                cut.count(&self.shared().counters);
                After::Reset
            }
        }
    }
}
