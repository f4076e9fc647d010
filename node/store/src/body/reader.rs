//! Reads a body during or after its arrival.

use std::{
    ops::Range,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use starling_proto::ring::Hop;

use super::{
    super::{errors::ReadError, memory::SliceBuf, record::SliceLocation},
    Body, ReadState,
    lead::Lead,
};

/// Reads a range of a body. It can be dropped at any time.
#[derive(Debug)]
pub struct BodyReader {
    body: Body,
    position: u64,
    end: u64,
    /// The number of fills that failed before this reader was created. It sees those as gaps.
    born: u64,
    /// The reader waits only for fills fed from above this hop.
    hop: Hop,
    lead: Option<Lead>,
}

impl Drop for BodyReader {
    fn drop(&mut self) {
        self.body.0.readers.fetch_sub(1, Relaxed);
    }
}

impl BodyReader {
    pub(super) fn new(body: Body, range: Range<u64>, (born, hop): (u64, Hop), lead: Option<Lead>) -> Self {
        body.0.readers.fetch_add(1, Relaxed);
        Self { body, position: range.start, end: range.end, born, hop, lead }
    }

    /// Returns the next bytes, at most one shared slice, or `None` at the end. After an error, the position is the
    /// first missing byte, and the call can be repeated once a fill covers it.
    ///
    /// This method is cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        loop {
            if let Some(lead) = &mut self.lead {
                lead.pass(self.position);
            }
            match self.look() {
                ReadState::Bytes(bytes) => return Ok(Some(self.advance(bytes))),
                ReadState::End => return Ok(None),
                ReadState::Gap => return Err(ReadError::Gap { at: self.position }),
                ReadState::Below => return Err(ReadError::Below { at: self.position }),
                ReadState::Aborted(why) => return Err(ReadError::Aborted { at: self.position, why }),
                ReadState::Stored { start, len, live, place } => {
                    if let Some(slice) = self.load(start, len, live, place).await {
                        let to = self.end.min(start + u64::from(len)) - start;
                        let bytes = slice.bytes().slice((self.position - start) as usize..to as usize);
                        return Ok(Some(self.advance(bytes)));
                    }
                    self.body.lose(start, place);
                }
                ReadState::Coming(changed) => {
                    let notified = changed.notified();
                    tokio::pin!(notified);
                    notified.as_mut().enable();
                    // Check again: bytes that arrived before the registration trigger no wake-up.
                    if matches!(self.look(), ReadState::Coming(_)) {
                        notified.await;
                    }
                }
            }
        }
    }

    /// The offset in the body of the next byte.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Takes back the bytes that the last call of [`Self::next`] returned, so that the caller need not hold them.
    pub fn unread(&mut self, bytes: Bytes) {
        self.position -= bytes.len() as u64;
    }

    fn look(&self) -> ReadState {
        self.body.look(self.position, self.end, (self.born, self.hop))
    }

    fn advance(&mut self, bytes: Bytes) -> Bytes {
        self.position += bytes.len() as u64;
        bytes
    }

    async fn load(
        &self,
        start: u64,
        len: u32,
        live: Weak<SliceBuf>,
        place: Option<SliceLocation>,
    ) -> Option<Arc<SliceBuf>> {
        let tiers = self.body.0.tiers.upgrade()?;
        let slice = tiers.slice(self.body.id(), start, len, live, place).await?;
        self.body.with_extents(|extents| extents.revive(start, &slice));
        Some(slice)
    }
}
