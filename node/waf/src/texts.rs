//! The texts of one inspection. Each is transformed once by each transformation, and scanned once by the prefilter.
//!
//! A transformation that changes nothing gives the same text again, so an ordinary value is scanned once for all rules.

use std::{
    borrow::Cow,
    num::NonZeroU32,
    ops::{Index, Range},
};

use crate::{
    prefilter::Prefilter,
    transformation::{self, Transformation},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Text(NonZeroU32);

impl Text {
    pub const EMPTY: Self = Self(NonZeroU32::MIN);

    fn index(self) -> usize {
        self.0.get() as usize - 1
    }
}

pub struct Texts<'a> {
    entries: Vec<Entry<'a>>,
    /// The sets of satisfied clauses, one after the other.
    satisfied: Vec<u64>,
}

#[derive(Default)]
struct Entry<'a> {
    bytes: Cow<'a, [u8]>,
    /// The bits of the transformations that may change it.
    affecting: Option<u32>,
    transformed: [Option<Text>; transformation::ALL.len()],
    /// Where its set begins in `satisfied`.
    scanned: Option<usize>,
}

impl<'a> Texts<'a> {
    pub fn new() -> Self {
        let mut entries = Vec::with_capacity(256);
        entries.push(Entry::default());
        Self { entries, satisfied: Vec::with_capacity(1024) }
    }

    pub fn add(&mut self, bytes: impl Into<Cow<'a, [u8]>>) -> Text {
        self.entries.push(Entry { bytes: bytes.into(), ..Entry::default() });
        Text(NonZeroU32::new(self.entries.len() as u32).expect("the limits keep the texts few"))
    }

    pub fn add_number(&mut self, number: impl ToString) -> Text {
        self.add(number.to_string().into_bytes())
    }

    /// Whether one of the transformations with these bits may change the text.
    #[inline]
    pub fn is_affected(&mut self, text: Text, bits: u32) -> bool {
        let entry = &mut self.entries[text.index()];
        bits != 0
            && bits & *entry.affecting.get_or_insert_with(|| transformation::affecting(&entry.bytes)) != 0
    }

    pub fn transform(&mut self, text: Text, transformation: Transformation) -> Text {
        if !self.is_affected(text, transformation.bit()) {
            return text;
        }
        if let Some(known) = self.entries[text.index()].transformed[transformation as usize] {
            return known;
        }
        let bytes = transformation.apply(&self[text]);
        let result = if bytes == self[text] { text } else { self.add(bytes) };
        self.entries[text.index()].transformed[transformation as usize] = Some(result);
        result
    }

    #[inline]
    pub fn satisfies(&mut self, text: Text, mut clauses: Range<usize>, prefilter: &Prefilter) -> bool {
        let entry = &mut self.entries[text.index()];
        let start = *entry.scanned.get_or_insert_with(|| {
            let start = self.satisfied.len();
            self.satisfied.resize(start + prefilter.words, 0);
            prefilter.scan(&entry.bytes, &mut self.satisfied[start..]);
            start
        });
        clauses.all(|clause| self.satisfied[start + clause / 64] >> (clause % 64) & 1 == 1)
    }
}

impl Index<Text> for Texts<'_> {
    type Output = [u8];

    #[inline]
    fn index(&self, text: Text) -> &[u8] {
        &self.entries[text.index()].bytes
    }
}
