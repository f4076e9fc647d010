//! A test case: the client's frames after the preface, and the reaction that the RFC requires.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use starling_tests::frames::{Incoming, Peer, code, flag, kind};

pub enum Step {
    /// Sends these bytes.
    Write(Vec<u8>),
    /// Waits for the whole response on this stream.
    AwaitResponse(u32),
}

#[derive(Clone, Copy)]
pub enum Expectation {
    /// A connection error (RFC 9113 section 5.4.1): GOAWAY with one of these codes, or the end of the connection.
    Connection(&'static [u32]),
    /// A stream error (RFC 9113 section 5.4.2) with one of these codes; a connection error will do.
    Stream(&'static [u32]),
    /// A malformed request (RFC 9113 section 8.1.1): a stream error `PROTOCOL_ERROR` or a 4xx. It is not forwarded.
    Malformed,
    /// A response on this stream with this status.
    Answered(u32, u16),
    /// The connection lives on: a `PING` is answered.
    Alive,
    /// Either an error or an answer, but something.
    Decided(u32),
}

pub struct Case {
    pub clause: &'static str,
    pub name: String,
    pub steps: Vec<Step>,
    pub expectation: Expectation,
}

/// A case that sends these bytes at once.
pub fn case(clause: &'static str, name: impl Into<String>, say: Vec<u8>, expectation: Expectation) -> Case {
    Case { clause, name: name.into(), steps: vec![Step::Write(say)], expectation }
}

impl Case {
    /// Waits for a response, then sends more.
    pub fn then(mut self, answered: u32, say: Vec<u8>) -> Self {
        self.steps.extend([Step::AwaitResponse(answered), Step::Write(say)]);
        self
    }

    /// Runs the case on an established connection.
    pub async fn play(&self, peer: &mut Peer) -> Result<()> {
        for step in &self.steps {
            match step {
                Step::Write(bytes) => {
                    peer.send(bytes).await;
                }
                Step::AwaitResponse(stream) => {
                    peer.response(*stream).await.with_context(|| format!("waiting for stream {stream}"))?;
                }
            }
        }
        if let Expectation::Alive = self.expectation {
            peer.send(&starling_tests::frames::ping(*b"are you?")).await;
        }
        loop {
            match peer.next_within(Duration::from_secs(10)).await {
                Incoming::Silence => bail!("silence"),
                Incoming::Closed => {
                    return match self.expectation {
                        Expectation::Answered(..) | Expectation::Alive => bail!("the connection was closed"),
                        _ => Ok(()),
                    };
                }
                Incoming::Frame(frame) => {
                    if self.settled_by(&frame)? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Whether this frame is the end of the case; an error when it is the wrong end.
    fn settled_by(&self, frame: &starling_tests::frames::Frame) -> Result<bool> {
        let error = frame.error_code();
        match (self.expectation, frame.kind) {
            // A graceful GOAWAY announces a close; it settles nothing by itself.
            (_, kind::GOAWAY) if error == Some(code::NO_ERROR) => Ok(false),
            (Expectation::Connection(codes) | Expectation::Stream(codes), kind::GOAWAY)
            | (Expectation::Stream(codes), kind::RST_STREAM) => {
                let named = error.is_some_and(|error| codes.contains(&error));
                ensure!(named, "error {error:x?}, expected one of {codes:x?}");
                Ok(true)
            }
            (Expectation::Malformed, kind::GOAWAY | kind::RST_STREAM) => {
                ensure!(error == Some(code::PROTOCOL_ERROR), "error {error:x?}, expected PROTOCOL_ERROR");
                Ok(true)
            }
            (Expectation::Malformed, kind::HEADERS) => {
                let status = frame.status();
                ensure!(
                    status.is_some_and(|status| (400..500).contains(&status) || status == 501),
                    "answered with {status:?}"
                );
                Ok(true)
            }
            (Expectation::Answered(stream, expected), kind::HEADERS) if frame.stream == stream => {
                let status = frame.status();
                if status.is_some_and(|status| status < 200) {
                    return Ok(false);
                }
                ensure!(status == Some(expected), "answered with {status:?}, expected {expected}");
                Ok(true)
            }
            (Expectation::Answered(..) | Expectation::Alive, kind::GOAWAY) => bail!("GOAWAY with {error:x?}"),
            (Expectation::Answered(stream, _), kind::RST_STREAM) if frame.stream == stream => {
                bail!("reset with {error:x?}")
            }
            (Expectation::Alive, kind::PING) if frame.has(flag::ACK) => {
                // An answer to an earlier PING of the case may come first.
                Ok(frame.payload == b"are you?")
            }
            (Expectation::Decided(_), kind::GOAWAY | kind::RST_STREAM) => Ok(true),
            (Expectation::Decided(stream), kind::HEADERS) => Ok(frame.stream == stream),
            _ => Ok(false),
        }
    }
}
