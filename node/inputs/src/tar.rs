//! Archives in the ustar format (POSIX.1, pax), compressed with gzip. Nothing is extracted to a disk.

use std::io::{self, Read, Write};

use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};

const BLOCK_BYTES: usize = 512;
const NAME_BYTES_MAX: usize = 100;
const UNPACKED_BYTES_MAX: usize = 64 << 20;

/// Packs regular files, which were changed at this Unix time.
pub fn pack(files: &[(String, Vec<u8>)], seconds: u64) -> io::Result<Vec<u8>> {
    let mut archive = GzEncoder::new(Vec::new(), Compression::best());
    for (name, bytes) in files {
        if name.len() > NAME_BYTES_MAX {
            return Err(io::Error::other(format!("the name {name:?} exceeds {NAME_BYTES_MAX} bytes")));
        }
        archive.write_all(&header(name, bytes.len(), seconds))?;
        archive.write_all(bytes)?;
        archive.write_all(&[0; BLOCK_BYTES][..bytes.len().next_multiple_of(BLOCK_BYTES) - bytes.len()])?;
    }
    archive.write_all(&[0; 2 * BLOCK_BYTES])?;
    archive.finish()
}

/// The regular files whose names are wanted. The archive need not be compressed.
pub fn unpack(archive: &[u8], is_wanted: fn(&str) -> bool) -> Result<Vec<(String, Vec<u8>)>, String> {
    let (mut unpacked, mut rest) = (Vec::new(), archive);
    if archive.starts_with(&[0x1f, 0x8b]) {
        let mut decoder = MultiGzDecoder::new(archive).take(UNPACKED_BYTES_MAX as u64 + 1);
        let read = decoder.read_to_end(&mut unpacked);
        if read.map_err(|error| format!("the archive is damaged: {error}"))? > UNPACKED_BYTES_MAX {
            return Err(format!("the archive holds more than {} MiB", UNPACKED_BYTES_MAX >> 20));
        }
        rest = &unpacked;
    }
    let (mut files, mut long_name) = (Vec::new(), None);
    while !rest.starts_with(&[0; BLOCK_BYTES]) {
        let (header, content) = entry(&mut rest).ok_or("this is no complete .tar or .tar.gz archive")?;
        match header[156] {
            b'L' => long_name = Some(text(content)),
            b'x' => {
                let path = |line: &str| Some(line.split_once(' ')?.1.strip_prefix("path=")?.to_owned());
                long_name = text(content).lines().find_map(path);
            }
            kind => {
                // GNU tar has another magic, and uses the field of the prefix for times.
                let name = long_name.take().unwrap_or_else(|| match (header[262], header[345]) {
                    (0, 1..) => format!("{}/{}", text(&header[345..500]), text(&header[..NAME_BYTES_MAX])),
                    _ => text(&header[..NAME_BYTES_MAX]),
                });
                let name = name.trim_start_matches("./");
                if matches!(kind, 0 | b'0') && is_wanted(name) {
                    files.push((name.to_owned(), content.to_vec()));
                }
            }
        }
    }
    Ok(files)
}

/// Takes a header and its content.
fn entry<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (header, after) = rest.split_at_checked(BLOCK_BYTES)?;
    let bytes = usize::from_str_radix(text(&header[124..136]).trim(), 8).ok()?;
    let content = after.get(..bytes).filter(|_| header[257..].starts_with(b"ustar"))?;
    *rest = after.get(bytes.next_multiple_of(BLOCK_BYTES)..)?;
    Some((header, content))
}

fn text(field: &[u8]) -> String {
    String::from_utf8_lossy(field.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

fn header(name: &str, bytes: usize, seconds: u64) -> [u8; BLOCK_BYTES] {
    let mut header = [0; BLOCK_BYTES];
    let owner = 0;
    // The checksum counts its own field as spaces.
    let numbers = format!("0000644\0{owner:07}\0{owner:07}\0{bytes:011o}\0{seconds:011o}\0        0");
    for (offset, field) in [(0, name), (100, &numbers), (257, "ustar"), (263, "00")] {
        header[offset..][..field.len()].copy_from_slice(field.as_bytes());
    }
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    header
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn files_survive_and_a_cut_archive_is_refused(
            contents in vec(vec(any::<u8>(), 0..1_100), 0..4),
            cut in any::<usize>(),
        ) {
            let files: Vec<_> = (0..).map(|number| format!("rules/{number}.conf")).zip(contents).collect();
            let packed = pack(&files, 0).unwrap();
            prop_assert_eq!(unpack(&packed, |_| true), Ok(files));
            prop_assert!(unpack(&packed[..cut % packed.len()], |_| true).is_err());
            let mut plain = Vec::new();
            MultiGzDecoder::new(&packed[..]).read_to_end(&mut plain).unwrap();
            prop_assert!(unpack(&plain[..cut % (plain.len() - BLOCK_BYTES)], |_| true).is_err());
        }
    }
}
