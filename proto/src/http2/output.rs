//! Frames that wait for the transport.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf, Bytes, BytesMut};

use super::{FRAME_HEADER_BYTES, kind};

/// A shorter payload costs less to copy than to refer to.
const COPY_BYTES_MAX: usize = 512;
const BUFFER_BYTES: usize = 1 << 10;

/// Encoded frames. Long payloads stay in the memory of the cache.
#[derive(Default)]
pub struct Output {
    chunks: VecDeque<Bytes>,
    /// These bytes follow the chunks.
    tail: BytesMut,
    bytes: usize,
}

impl Output {
    pub(super) fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.header(kind, flags, stream, payload.len());
        self.tail.extend_from_slice(payload);
    }

    pub(super) fn data(&mut self, flags: u8, stream: u32, payload: Bytes) {
        if payload.len() <= COPY_BYTES_MAX {
            return self.frame(kind::DATA, flags, stream, &payload);
        }
        self.header(kind::DATA, flags, stream, payload.len());
        self.chunks.extend([self.tail.split().freeze(), payload]);
    }

    fn header(&mut self, kind: u8, flags: u8, stream: u32, length: usize) {
        if self.tail.capacity() < FRAME_HEADER_BYTES {
            self.tail.reserve(BUFFER_BYTES);
        }
        let ([_, a, b, c], [d, e, f, g]) = ((length as u32).to_be_bytes(), stream.to_be_bytes());
        self.tail.extend_from_slice(&[a, b, c, kind, flags, d, e, f, g]);
        self.bytes += FRAME_HEADER_BYTES + length;
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&self.tail[..], |chunk| chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let chunks = self.chunks.iter().map(|chunk| &chunk[..]).chain([&self.tail[..]]);
        slices.iter_mut().zip(chunks).fold(0, |count, (slice, chunk)| {
            *slice = IoSlice::new(chunk);
            count + 1
        })
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes -= bytes;
        while let Some(chunk) = self.chunks.front_mut() {
            if bytes < chunk.len() {
                return chunk.advance(bytes);
            }
            bytes -= chunk.len();
            self.chunks.pop_front();
        }
        self.tail.advance(bytes);
    }
}
