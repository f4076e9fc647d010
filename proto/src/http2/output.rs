//! Frames that wait for the transport.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf, Bytes};

use super::{FRAME_HEADER_BYTES, kind};

/// A shorter payload costs less to copy than to refer to.
const COPY_BYTES_MAX: usize = 512;
const BUFFER_BYTES: usize = 1 << 10;

/// Encoded frames. Long payloads stay in the memory of the cache.
#[derive(Default)]
pub struct Output {
    /// All but the long payloads. It is reused once the whole output is written.
    buffer: Vec<u8>,
    /// So many bytes of the buffer are written.
    written: usize,
    /// Each long payload, with the offset in the buffer at which it belongs.
    payloads: VecDeque<(usize, Bytes)>,
    bytes: usize,
}

impl Output {
    pub(super) fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.header(kind, flags, stream, payload.len());
        self.buffer.extend_from_slice(payload);
    }

    pub(super) fn data(&mut self, flags: u8, stream: u32, payload: Bytes) {
        if payload.len() <= COPY_BYTES_MAX {
            return self.frame(kind::DATA, flags, stream, &payload);
        }
        self.header(kind::DATA, flags, stream, payload.len());
        self.payloads.push_back((self.buffer.len(), payload));
    }

    fn header(&mut self, kind: u8, flags: u8, stream: u32, length: usize) {
        if self.buffer.is_empty() {
            self.buffer.reserve(BUFFER_BYTES);
        }
        let ([_, a, b, c], [d, e, f, g]) = ((length as u32).to_be_bytes(), stream.to_be_bytes());
        self.buffer.extend_from_slice(&[a, b, c, kind, flags, d, e, f, g]);
        self.bytes += FRAME_HEADER_BYTES + length;
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        match self.payloads.front() {
            Some((offset, payload)) if *offset == self.written => payload,
            Some((offset, _)) => &self.buffer[self.written..*offset],
            None => &self.buffer[self.written..],
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let room = slices.len();
        let mut count = 0;
        let mut add = |chunk: &'a [u8]| {
            if !chunk.is_empty() && count < room {
                slices[count] = IoSlice::new(chunk);
                count += 1;
            }
        };
        let mut start = self.written;
        for (offset, payload) in self.payloads.iter().take(room) {
            add(&self.buffer[start..*offset]);
            add(payload);
            start = *offset;
        }
        add(&self.buffer[start..]);
        count
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes -= bytes;
        while let Some((offset, payload)) = self.payloads.front_mut()
            && self.written + bytes > *offset
        {
            bytes -= *offset - self.written;
            self.written = *offset;
            if bytes < payload.len() {
                return payload.advance(bytes);
            }
            bytes -= payload.len();
            self.payloads.pop_front();
        }
        self.written += bytes;

        if self.bytes == 0 {
            self.buffer.clear();
            self.written = 0;
        }
    }
}
