//! Parsed requests in an unlinked temporary file.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
};

/// Further parameters of a request count as a part of its path.
pub(super) const PARAMETERS_MAX: usize = 16;
const FIXED_BYTES: usize = 38;
const PARAMETER_BYTES: usize = 5;
const REQUEST_BYTES_MAX: usize = FIXED_BYTES + PARAMETERS_MAX * PARAMETER_BYTES;
const BUFFER_BYTES: usize = 1 << 20;

/// A request, with hashes in the place of texts.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    /// The logged cache key, or else that of the whole URL.
    pub key: u64,
    /// The service, scheme, host and path.
    pub path: u64,
    /// It is 0 if the log has no times.
    pub time_ms: u64,
    pub bytes: Option<u32>,
    /// The two lowest bits are the class of the device.
    pub agent: u32,
    pub section: u32,
    pub reason: u8,
    /// For each parameter, the number of its name and four bytes of its hash.
    pub parameters: &'a [[u8; PARAMETER_BYTES]],
}

pub(super) struct Writer(BufWriter<File>);

pub(super) struct Spool(File);

impl Request<'_> {
    /// The hash of the URL without the parameters whose names are dropped.
    pub fn url(&self, is_dropped: impl Fn(u8) -> bool) -> u64 {
        let kept = self.parameters.iter().filter(|[name, ..]| !is_dropped(*name));
        kept.fold(self.path, |url, [_, hash @ ..]| mix(url, u32::from_le_bytes(*hash).into()))
    }
}

/// Combines two hashes, by the finaliser of SplitMix64.
pub(super) fn mix(one: u64, other: u64) -> u64 {
    let mut bits = one.wrapping_add(other.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

impl Writer {
    pub fn new() -> io::Result<Self> {
        let path = std::env::temp_dir().join(format!("starling-plan-{:016x}", rand::random::<u64>()));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(path)?;
        Ok(Self(BufWriter::with_capacity(BUFFER_BYTES, file)))
    }

    pub fn push(&mut self, request: &Request<'_>) -> io::Result<()> {
        for number in [request.key, request.path, request.time_ms] {
            self.0.write_all(&number.to_le_bytes())?;
        }
        for number in
            [request.bytes.map_or(0, |bytes| bytes.saturating_add(1)), request.agent, request.section]
        {
            self.0.write_all(&number.to_le_bytes())?;
        }
        self.0.write_all(&[request.reason, request.parameters.len() as u8])?;
        self.0.write_all(request.parameters.as_flattened())
    }

    pub fn finish(self) -> io::Result<Spool> {
        self.0.into_inner().map(Spool).map_err(io::IntoInnerError::into_error)
    }
}

impl Spool {
    pub fn for_each(&self, mut visit: impl FnMut(&Request<'_>)) -> io::Result<()> {
        let (length, mut offset) = (self.0.metadata()?.len(), 0);
        let mut buffer = vec![0; BUFFER_BYTES];
        while offset < length {
            let buffer = &mut buffer[..(length - offset).min(BUFFER_BYTES as u64) as usize];
            self.0.read_exact_at(buffer, offset)?;
            let mut rest = &buffer[..];
            while let Some(request) = take(&mut rest) {
                visit(&request);
            }
            if rest.len() == buffer.len() || rest.len() >= REQUEST_BYTES_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
            offset += (buffer.len() - rest.len()) as u64;
        }
        Ok(())
    }
}

fn take<'a>(bytes: &mut &'a [u8]) -> Option<Request<'a>> {
    let (fixed, rest) = bytes.split_first_chunk::<FIXED_BYTES>()?;
    let (parameters, rest) = rest.split_at_checked(usize::from(fixed[37]) * PARAMETER_BYTES)?;
    *bytes = rest;
    let (long, short) = (fixed.as_chunks().0, fixed.as_chunks().0);
    Some(Request {
        key: u64::from_le_bytes(long[0]),
        path: u64::from_le_bytes(long[1]),
        time_ms: u64::from_le_bytes(long[2]),
        bytes: u32::from_le_bytes(short[6]).checked_sub(1),
        agent: u32::from_le_bytes(short[7]),
        section: u32::from_le_bytes(short[8]),
        reason: fixed[36],
        parameters: parameters.as_chunks().0,
    })
}
