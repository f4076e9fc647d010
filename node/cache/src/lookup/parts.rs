//! The parts of the response to a batch. Each has a length of four bytes, [`Findings`] of that length, and their bodies.

use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use starling_proto::wire::{self, Findings, Found, Message, WireError};

use crate::peers::PeerBody;

/// The results of some lookups, by their positions in the batch.
pub struct Part {
    pub results: Vec<(usize, Option<Found>)>,
    /// The next part waits for no disk.
    pub is_continued: bool,
}

impl Part {
    /// The bodies are not copied.
    pub fn into_chunks(self) -> Result<Vec<Bytes>, WireError> {
        let mut chunks = vec![Bytes::new()];
        let results = self.results.into_iter().map(|(position, mut found)| {
            let body = found.as_mut().map(|found| std::mem::take(&mut found.body));
            let bytes = body.as_ref().map_or(0, Bytes::len);
            chunks.extend(body);
            (position, found, bytes)
        });
        let head = wire::encode(&Findings::new(results.collect(), self.is_continued))?;
        chunks[0] = [&(head.len() as u32).to_be_bytes()[..], &head].concat().into();
        Ok(chunks)
    }
}

pub(crate) struct PartReader {
    body: PeerBody,
    chunk: Bytes,
}

impl PartReader {
    pub fn new(body: PeerBody) -> Self {
        Self { body, chunk: Bytes::new() }
    }

    /// Returns `None` if the response has ended, broken off, or is malformed.
    pub async fn next(&mut self) -> Option<Part> {
        let bytes =
            Some(self.take(4).await?.get_u32() as usize).filter(|bytes| *bytes <= Findings::BYTES_MAX)?;
        let findings: Findings = wire::decode(&self.take(bytes).await?).ok()?;
        let mut results = Vec::with_capacity(findings.results.len());
        for (position, found, bytes) in findings.results {
            let body = self.take(bytes).await?;
            results.push((position, found.map(|found| Found { body, ..found })));
        }
        Some(Part { results, is_continued: findings.is_continued })
    }

    /// Copies only what arrives in several chunks.
    async fn take(&mut self, bytes: usize) -> Option<Bytes> {
        let mut joined = BytesMut::new();
        while joined.len() < bytes {
            if self.chunk.is_empty() {
                self.chunk = self.body.next().await?.ok()?;
            }
            let missing = bytes - joined.len();
            let piece = self.chunk.split_to(missing.min(self.chunk.len()));
            if piece.len() == bytes {
                return Some(piece);
            }
            joined.reserve(missing);
            joined.extend_from_slice(&piece);
        }
        Some(joined.freeze())
    }
}
