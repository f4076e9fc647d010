//! Appends slices to a segment, through the page cache or directly.
//!
//! A direct write saves a copy, and the pages that would displace what visitors read. It covers whole pages, so zeros fill the gaps. No
//! record names those, and no page is ever written in both ways.
//!
//! Both ways call the C library's `writev`, where the testbed injects its faults.

use std::{
    fs::File,
    io::{self, IoSlice, Seek, SeekFrom, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::Arc,
};

use nix::fcntl::OFlag;

/// The alignment of a direct write, in the file and in memory.
const PAGE_BYTES: usize = 4 << 10;

/// For fewer bytes, a copy costs less than a trip to the device, or than the space up to the next page.
const DIRECT_BYTES_MIN: usize = 64 << 10;

/// Where the slices of one write go.
pub(super) struct Layout<'a> {
    pub slices: Vec<(u64, &'a [u8])>,
    pub start: u64,
    pub end: u64,
    pub is_direct: bool,
}

impl<'a> Layout<'a> {
    pub fn cached(file_bytes: u64, slices: &[&'a [u8]]) -> Self {
        Self::new(file_bytes, slices, false)
    }

    /// `None` if the slices are too short to be worth it.
    pub fn direct(file_bytes: u64, slices: &[&'a [u8]]) -> Option<Self> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        (bytes >= DIRECT_BYTES_MIN).then(|| Self::new(file_bytes, slices, true))
    }

    fn new(file_bytes: u64, slices: &[&'a [u8]], is_direct: bool) -> Self {
        let align = |offset: u64| if is_direct { offset.next_multiple_of(PAGE_BYTES as u64) } else { offset };
        let start = align(file_bytes);
        let (mut placed, mut end) = (Vec::with_capacity(slices.len()), start);
        for &slice in slices {
            let offset = if slice.len() >= DIRECT_BYTES_MIN { align(end) } else { end };
            placed.push((offset, slice));
            end = offset + slice.len() as u64;
        }
        Self { slices: placed, start, end: align(end), is_direct }
    }

    /// The bytes from `start` to `end`, in whole pages of memory. What does not lie in such pages already is copied to `staging`.
    fn pages<'b>(&'b self, staging: &'b mut Vec<u8>) -> Vec<IoSlice<'b>> {
        let bytes = (self.end - self.start) as usize;
        let copied_bytes = bytes - self.slices.iter().map(aligned_bytes).sum::<usize>();
        staging.clear();
        staging.reserve(PAGE_BYTES + copied_bytes);
        let address = staging.as_ptr().addr();
        staging.resize(address.next_multiple_of(PAGE_BYTES) - address, 0);

        // Each run is a range of `staging`, and the pages that follow it in the file.
        let (mut runs, mut run_start, mut position) = (Vec::new(), staging.len(), self.start);
        for placed @ (offset, slice) in &self.slices {
            staging.resize(staging.len() + (offset - position) as usize, 0);
            let (aligned, rest) = slice.split_at(aligned_bytes(placed));
            if !aligned.is_empty() {
                runs.push((run_start..staging.len(), aligned));
                run_start = staging.len();
            }
            staging.extend_from_slice(rest);
            position = offset + slice.len() as u64;
        }
        staging.resize(staging.len() + (self.end - position) as usize, 0);
        runs.push((run_start..staging.len(), &[]));

        let staging: &'b [u8] = staging;
        let parts = runs.into_iter().flat_map(|(copied, aligned)| [&staging[copied], aligned]);
        parts.filter(|part| !part.is_empty()).map(IoSlice::new).collect()
    }
}

/// How many of a slice's first bytes the device can take from where they are. The binary's allocator begins full slices at a page.
fn aligned_bytes((offset, slice): &(u64, &[u8])) -> usize {
    let is_aligned =
        offset.is_multiple_of(PAGE_BYTES as u64) && slice.as_ptr().addr().is_multiple_of(PAGE_BYTES);
    if is_aligned { slice.len() - slice.len() % PAGE_BYTES } else { 0 }
}

pub(super) struct Appender {
    file: Arc<File>,
    /// `None` once the file system has refused it.
    direct: Option<File>,
    staging: Vec<u8>,
}

impl Appender {
    /// Readers share the `file`, but do not use its position.
    pub fn new(file: Arc<File>, path: &Path) -> Self {
        let direct = File::options().write(true).custom_flags(OFlag::O_DIRECT.bits()).open(path).ok();
        Self { file, direct, staging: Vec::new() }
    }

    pub fn can_write_directly(&self) -> bool {
        self.direct.is_some()
    }

    pub fn write(&mut self, layout: &Layout<'_>) -> io::Result<()> {
        if !layout.is_direct {
            let parts = layout.slices.iter().map(|(_, slice)| IoSlice::new(slice));
            return write_all(&self.file, layout.start, parts.collect());
        }
        let pages = layout.pages(&mut self.staging);
        if let Some(direct) = &self.direct {
            match write_all(direct, layout.start, pages.clone()) {
                // The file system may have larger blocks.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.direct = None,
                written => return written,
            }
        }
        write_all(&self.file, layout.start, pages)
    }
}

fn write_all(mut file: &File, offset: u64, mut parts: Vec<IoSlice<'_>>) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    let mut rest = &mut parts[..];
    while !rest.is_empty() {
        match file.write_vectored(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(bytes) => IoSlice::advance_slices(&mut rest, bytes),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The distance of each from a page of memory, and its length.
    fn slices() -> impl Strategy<Value = Vec<(usize, usize)>> {
        let pages = |count_max: usize| (1..count_max).prop_map(|count| count * PAGE_BYTES);
        let start = prop_oneof![pages(8), 0..PAGE_BYTES];
        prop::collection::vec((start, prop_oneof![pages(24), 1..100_000_usize, 1..100_usize]), 1..5)
    }

    proptest! {
        #[test]
        fn a_reader_finds_each_slice_at_its_offset_and_zeros_between(
            writes in prop::collection::vec((slices(), any::<bool>()), 1..5),
            is_refused in prop::bool::weighted(0.2),
        ) {
            let memory = Vec::from_iter(1..=251_u8).repeat(1_000);
            let memory = &memory[memory.as_ptr().align_offset(PAGE_BYTES)..];
            let (file, path) = tempfile::NamedTempFile::new()?.into_parts();
            let (mut appender, mut expected) = (Appender::new(file.into(), &path), Vec::new());
            appender.direct.take_if(|_| is_refused);
            let could_write_directly = appender.can_write_directly();
            for (slices, is_direct) in writes {
                let slices: Vec<_> = slices.into_iter().map(|(start, bytes)| &memory[start..][..bytes]).collect();
                let direct = Layout::direct(expected.len() as u64, &slices).filter(|_| is_direct);
                let layout = direct.unwrap_or_else(|| Layout::cached(expected.len() as u64, &slices));
                appender.write(&layout)?;
                for ((offset, _), slice) in layout.slices.iter().zip(slices) {
                    prop_assert!((expected.len()..expected.len() + PAGE_BYTES).contains(&(*offset as usize)));
                    expected.resize(*offset as usize, 0);
                    expected.extend_from_slice(slice);
                }
                expected.resize(layout.end as usize, 0);
                prop_assert!(std::fs::read(&path)? == expected);
            }
            prop_assert_eq!(appender.can_write_directly(), could_write_directly, "the kernel refuses an alignment");
        }
    }
}
