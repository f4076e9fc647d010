//! The Huffman code of HPACK and QPACK (RFC 7541 appendix B).
//!
//! The code is canonical: shorter codes come first, and among those of one length smaller symbols. So the lengths tell all,
//! and a code is found by where it lies among those of its length.

use bytes::BytesMut;

/// Code lengths by symbol. The last is EOS, whose prefix is the padding.
#[rustfmt::skip]
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28,
    28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11,
    10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8,
    15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5,
    6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7,
    7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23,
    23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21,
    23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25,
    26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26,
    28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];
const END: usize = 256;
const LONGEST: usize = 30;
/// Codes of up to this many bits, which cover all letters and digits, decode in one lookup.
const SHORT: u32 = 8;

static CODE: Code = Code::new();

struct Code {
    /// By symbol.
    codes: [u32; 257],
    /// All symbols in the order of their codes.
    in_order: [u16; 257],
    /// By length: the first code, where its symbol stands in that order, and how many there are.
    of_length: [(u32, u16, u16); LONGEST + 1],
    /// Symbol and length, by the next bits; no length where the code is longer.
    short: [(u8, u8); 1 << SHORT],
}

impl Code {
    const fn new() -> Self {
        let mut new = Self {
            codes: [0; 257],
            in_order: [0; 257],
            of_length: [(0, 0, 0); LONGEST + 1],
            short: [(0, 0); 1 << SHORT],
        };
        let (mut code, mut place, mut length) = (0_u32, 0_u16, 1);
        while length <= LONGEST {
            code <<= 1;
            new.of_length[length] = (code, place, 0);
            let mut symbol = 0;
            while symbol <= END {
                if LENGTHS[symbol] as usize == length {
                    new.codes[symbol] = code;
                    new.in_order[place as usize] = symbol as u16;
                    if length <= SHORT as usize {
                        let rest = SHORT as usize - length;
                        let mut at = (code as usize) << rest;
                        while at < (code as usize + 1) << rest {
                            new.short[at] = (symbol as u8, length as u8);
                            at += 1;
                        }
                    }
                    new.of_length[length].2 += 1;
                    place += 1;
                    code += 1;
                }
                symbol += 1;
            }
            length += 1;
        }
        new
    }

    /// The symbol that `bits` begin with, and its length.
    #[inline]
    fn symbol(&self, bits: u64) -> Option<(u8, u32)> {
        if let (symbol, length @ 1..) = self.short[(bits >> (64 - SHORT)) as usize] {
            return Some((symbol, u32::from(length)));
        }
        (SHORT + 1..=LONGEST as u32).find_map(|length| {
            let (first, place, count) = self.of_length[length as usize];
            let code = (bits >> (64 - length)) as u32;
            let nth = code.checked_sub(first).filter(|nth| *nth < u32::from(count))?;
            let symbol = self.in_order[usize::from(place) + nth as usize];
            Some((u8::try_from(symbol).ok()?, length))
        })
    }
}

/// Appends the decoded string. Returns `None` if the encoding is invalid.
pub(crate) fn decode(encoded: &[u8], out: &mut impl Extend<u8>) -> Option<()> {
    let (mut bits, mut filled, mut rest) = (0_u64, 0_u32, encoded);
    loop {
        if filled < LONGEST as u32 {
            if let Some((word, after)) = rest.split_first_chunk() {
                bits |= u64::from(u32::from_be_bytes(*word)) << (32 - filled);
                filled += 32;
                rest = after;
            } else {
                for byte in std::mem::take(&mut rest) {
                    bits |= u64::from(*byte) << (56 - filled);
                    filled += 8;
                }
                // Section 5.2: padding is shorter than a byte, and all ones.
                if filled < 8 && bits == !(u64::MAX >> filled) {
                    return Some(());
                }
            }
        }
        let (symbol, length) = CODE.symbol(bits)?;
        if length > filled {
            return None;
        }
        out.extend([symbol]);
        bits <<= length;
        filled -= length;
    }
}

/// How long [`encode`] makes it, in bytes.
pub(super) fn encoded_length(text: &[u8]) -> usize {
    let bits: usize = text.iter().map(|byte| usize::from(LENGTHS[usize::from(*byte)])).sum();
    bits.div_ceil(8)
}

/// Appends the code of `text`.
pub(super) fn encode(text: &[u8], out: &mut BytesMut) {
    let (mut bits, mut filled) = (0_u64, 0_u32);
    for byte in text {
        let length = u32::from(LENGTHS[usize::from(*byte)]);
        bits = bits << length | u64::from(CODE.codes[usize::from(*byte)]);
        filled += length;
        if filled >= 32 {
            filled -= 32;
            out.extend_from_slice(&((bits >> filled) as u32).to_be_bytes());
        }
    }
    while filled >= 8 {
        filled -= 8;
        out.extend_from_slice(&[(bits >> filled) as u8]);
    }
    if filled > 0 {
        out.extend_from_slice(&[(bits << (8 - filled)) as u8 | 0xff >> filled]);
    }
}
