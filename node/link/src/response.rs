//! How the client reads a response.
//!
//! A request holds its permit and its connection until the response ends. It reads on demand, so it buffers nothing
//! ahead of its caller. Dropping it early closes the connection or stops the stream, unless the response's end has
//! already arrived.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use starling_proto::wire;

use super::{
    Inner,
    error::{AskError, AskErrorKind},
    fallback::Silent,
    frame::{Expect, Frame, Framed},
    peers::PeerEntry,
    policy::Process,
    settings::Peer,
    slots::Slot,
};

/// TCP backs off after repeated losses. While its peer answers pings, a connection gets this many silence timeouts.
const SILENCES_MAX: usize = 4;

/// A request that the peer has acknowledged.
pub struct PendingResponse {
    pub(super) request: Fetching,
    /// The frame that has acknowledged it.
    pub(super) first: Frame,
}

pub struct Answered {
    pub head: wire::Answer,
    pub body: Body,
}

/// A streaming body. Dropping it early cancels the request.
pub struct Body {
    request: Fetching,
    is_given_up: bool,
}

impl PendingResponse {
    /// Waits for the head while the peer sends keep-alives.
    pub async fn answer(self) -> Result<Answered, AskError> {
        let (head, body) = self.full_answer(drop).await?;
        Ok(Answered { head: wire::former::write_answer(head), body })
    }

    /// Waits for the head of a cache's response while the peer sends keep-alives.
    #[doc(hidden)]
    pub async fn full_answer(
        self,
        mut on_progress: impl FnMut(wire::Progress),
    ) -> Result<(wire::FullAnswer, Body), AskError> {
        let Self { mut request, first: mut frame } = self;
        loop {
            match frame {
                Frame::Working => {}
                Frame::Progress(progress) => on_progress(progress),
                Frame::Answer(head) => return Ok((*head, Body { request, is_given_up: false })),
                other => return Err(request.no_answer(other)),
            }
            frame = request.next().await?;
        }
    }
}

impl Body {
    /// Returns the next bytes, or `None` after the end or an error. It is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Bytes, AskError>> {
        let request = &mut self.request;
        request.flight.framed.as_ref()?;
        loop {
            return match request.next().await {
                Ok(Frame::Data(bytes)) => {
                    request.flight.peer.asking.count(&mut request.flight.place, bytes.len());
                    Some(Ok(bytes))
                }
                Ok(Frame::Working) => continue,
                Ok(Frame::End) => {
                    request.flight.over();
                    None
                }
                Ok(other) => {
                    self.is_given_up = matches!(other, Frame::Fail);
                    Some(Err(request.no_answer(other)))
                }
                Err(error) => Some(Err(error)),
            };
        }
    }

    /// After an error: whether the peer has said that it cannot complete the body. Otherwise the peer or the path has failed.
    #[doc(hidden)]
    pub fn is_given_up(&self) -> bool {
        self.is_given_up
    }

    #[cfg(test)]
    pub(super) fn is_over_tcp(&self) -> bool {
        self.request.flight.framed.as_ref().is_some_and(Framed::is_connection)
    }
}

/// A fetch whose response is being read.
pub(super) struct Fetching {
    pub link: Arc<Inner>,
    pub asked: Process,
    /// The same peer over QUIC, if this is a fetch from another PoP over TCP.
    pub quic: Option<Peer>,
    pub flight: InFlight,
}

impl Fetching {
    async fn next(&mut self) -> Result<Frame, AskError> {
        let Some(framed) = &mut self.flight.framed else {
            return Err(AskErrorKind::Broken.of(self.flight.peer.id));
        };
        // Most frames arrive with an earlier one, and need no timer.
        match framed.next_buffered(Expect::Answer) {
            Ok(Some(frame)) => return Ok(frame),
            Ok(None) => {}
            Err(error) => return Err(self.failed(error.into())),
        }

        let (within, mut silences) = (self.link.settings.silence_timeout, 1);
        let kind = loop {
            match self.link.await_frame(self.quic, within, framed.next(Expect::Answer)).await {
                Ok(Ok(Some(frame))) => return Ok(frame),
                Ok(Ok(None)) => break AskErrorKind::Broken,
                Ok(Err(error)) => break error.into(),
                Err(Silent::Connection) if silences < SILENCES_MAX => silences += 1,
                Err(Silent::Connection) => {
                    self.flight.peer.shun_tcp();
                    break AskErrorKind::Silent;
                }
                Err(Silent::Peer) => break AskErrorKind::Silent,
            }
        };
        Err(self.failed(kind))
    }

    /// Converts a terminal or unexpected frame to an error, and counts it.
    pub fn no_answer(&mut self, frame: Frame) -> AskError {
        match self.flight.ending(frame) {
            kind @ AskErrorKind::Protocol(_) => self.failed(kind),
            kind => {
                self.flight.peer.counters.failed(&kind);
                kind.of(self.flight.peer.id)
            }
        }
    }

    fn failed(&mut self, kind: AskErrorKind) -> AskError {
        self.flight.framed = None;
        self.link.failed(&self.flight.peer, self.asked, kind)
    }
}

/// What a call or a fetch holds until its response ends.
pub(super) struct InFlight {
    pub peer: Arc<PeerEntry>,
    pub address: SocketAddr,
    /// `None` once the response has ended or failed.
    pub framed: Option<Framed>,
    pub place: Slot,
    pub is_control: bool,
}

impl InFlight {
    /// Ends the request at a terminal or unexpected frame.
    pub fn ending(&mut self, frame: Frame) -> AskErrorKind {
        let kind = match frame {
            Frame::Refusal(why) => AskErrorKind::Refused(why),
            Frame::Fail => AskErrorKind::Broken,
            _ => {
                self.framed = None;
                AskErrorKind::Protocol("a response frame is out of order".to_owned())
            }
        };
        self.over();
        kind
    }

    /// Releases the connection for reuse after a clean end.
    pub fn over(&mut self) {
        if let Some(framed) = self.framed.take()
            && framed.is_connection()
            && framed.is_clean()
        {
            self.peer.pool_of(self.is_control).keep(framed, self.address);
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let Some(framed) = &mut self.framed else { return };
        if framed.is_connection() && framed.ends_here() {
            self.over();
        }
    }
}
