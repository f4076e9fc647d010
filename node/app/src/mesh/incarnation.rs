//! The number that orders the runs of one node.

use std::{
    io::{self, Write},
    path::Path,
};

use anyhow::Context;
use starling_proto::UnixMs;

/// Returns the start time, or a greater number if the clock was set back. The number is durable when this returns.
pub fn next(data: &Path, now: UnixMs) -> anyhow::Result<u64> {
    let path = data.join("incarnation");
    let before = match std::fs::read(&path) {
        Ok(bytes) => number(&bytes).unwrap_or_else(|| {
            // A machine crash may have torn the file. The clock has advanced since then.
            tracing::warn!(path = %path.display(), "the file holds no number, so the incarnation comes from the clock alone");
            0
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error).with_context(|| format!("{} cannot be read", path.display())),
    };
    let incarnation = now.max(before.saturating_add(1));
    write_durably(data, &path, &incarnation.to_string())
        .with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(incarnation)
}

fn number(bytes: &[u8]) -> Option<u64> {
    std::str::from_utf8(bytes).ok()?.trim().parse().ok()
}

/// Replaces the file atomically, and syncs it.
fn write_durably(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    let beside = path.with_extension("new");
    let mut file = std::fs::File::create(&beside)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&beside, path)?;
    std::fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A torn write once kept the node from starting until somebody removed the file.
    #[test]
    fn every_incarnation_is_later_than_the_one_before_and_a_torn_file_stops_none() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("incarnation");
        assert_eq!(next(dir.path(), 1_000).expect("begins"), 1_000);
        assert_eq!(next(dir.path(), 500).expect("begins"), 1_001, "the clock was set back");
        for torn in [&b""[..], b"garbled", b"\xff\xfe", b"-7"] {
            std::fs::write(&path, torn).expect("writes");
            assert_eq!(next(dir.path(), 2_000).expect("begins"), 2_000);
            assert_eq!(std::fs::read_to_string(&path).expect("reads"), "2000", "and it is whole again");
        }
    }
}
