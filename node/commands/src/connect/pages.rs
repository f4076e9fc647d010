//! Keeps the pages of the binary that only the start needs out of a connector's resident memory.
//!
//! The loader reads all relocations, and the parser builds all commands. The kernel maps the neighbours of each page that they
//! touch, which adds up to more than the connector itself ever uses.

use std::ops::Range;

use nix::libc;

/// Unmaps the pages of the binary and its libraries. Those that are needed again return from the page cache.
pub(super) fn unmap_unchanged() {
    let Ok(smaps) = std::fs::read_to_string("/proc/self/smaps") else { return };
    for addresses in unchanged_mappings(&smaps) {
        #[expect(unsafe_code, reason = "madvise has no safe wrapper")]
        // SAFETY: The range is read-only and equals its file, so the kernel restores the same bytes. A connector unloads no library.
        let _ = unsafe {
            libc::madvise(addresses.start as *mut libc::c_void, addresses.len(), libc::MADV_DONTNEED)
        };
    }
}

/// The read-only mappings of files that have no page of their own. The loader writes to some before it protects them.
fn unchanged_mappings(smaps: &str) -> Vec<Range<usize>> {
    let mut unchanged = Vec::new();
    let mut candidate = None;
    for line in smaps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [addresses, "r--p" | "r-xp", _offset, _device, _inode, path, ..] if path.starts_with('/') => {
                candidate = parse_addresses(addresses);
            }
            ["Anonymous:" | "Swap:", kib, _] if kib != "0" => candidate = None,
            // This line ends each mapping.
            ["VmFlags:", ..] => unchanged.extend(candidate.take()),
            _ => {}
        }
    }
    unchanged
}

fn parse_addresses(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::unchanged_mappings;

    #[test]
    fn only_pages_that_their_file_can_restore_are_unmapped() {
        let smaps = [
            ("1000-2000 r--p 0 fe:00 7 /usr/bin/starling", 0, 0),
            ("2000-3000 r-xp 0 fe:00 7 /usr/bin/starling (deleted)", 0, 0),
            ("3000-4000 r--p 0 fe:00 7 /usr/bin/starling", 4, 0),
            ("4000-5000 r--p 0 fe:00 7 /usr/bin/starling", 0, 4),
            ("5000-6000 rw-p 0 fe:00 7 /usr/bin/starling", 0, 0),
            ("6000-7000 r--p 0 00:00 0", 0, 0),
            ("7000-8000 r-xp 0 00:00 0 [vdso]", 0, 0),
        ]
        .map(|(head, own, swapped)| {
            format!("{head}\nAnonymous: {own} kB\nSwap: {swapped} kB\nVmFlags: rd mr\n")
        });
        assert_eq!(unchanged_mappings(&smaps.concat()), [0x1000..0x2000, 0x2000..0x3000]);
    }
}
