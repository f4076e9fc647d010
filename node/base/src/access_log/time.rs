//! Times as logs write them.

use std::cell::Cell;

pub use starling_proto::text::timestamp;

/// The length of `1970-01-01T00:00:00.`.
const SECOND_BYTES: usize = 20;

thread_local! {
    /// The second that this thread wrote last, and its text.
    static LAST: Cell<(u64, [u8; SECOND_BYTES])> = const { Cell::new((0, *b"1970-01-01T00:00:00.")) };
}

/// Appends [`timestamp`]. The date is computed once a second.
pub(super) fn write(ms: u64, out: &mut Vec<u8>) {
    let (second, mut text) = LAST.get();
    if second != ms / 1_000 {
        text.copy_from_slice(&timestamp(ms).as_bytes()[..SECOND_BYTES]);
        LAST.set((ms / 1_000, text));
    }
    out.extend_from_slice(&text);
    out.extend_from_slice(&thousandths(ms));
    out.push(b'Z');
}

/// The last three decimal digits.
pub(super) fn thousandths(number: u64) -> [u8; 3] {
    let rest = (number % 1_000) as u16;
    [b'0' + (rest / 100) as u8, b'0' + (rest / 10 % 10) as u8, b'0' + (rest % 10) as u8]
}
