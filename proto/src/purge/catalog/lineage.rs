//! Which earlier changes of its record a change knew: a version vector of the last five writers.
//!
//! It takes the place of the node id in the change's [`Hlc`]. Earlier releases use those 32 bytes only to break ties, so they
//! store, relay and back up the lineage of every service, record and deletion. The bytes are five dots, the newest first, and
//! [`MARK`]. A dot is a writer and a generation of three bytes each. A time without a lineage is *plain*.

use std::collections::BTreeSet;

use super::Hlc;
use crate::NodeId;
use crate::codec::hash;

const DOTS_MAX: usize = 5;
const MARK: [u8; 2] = *b"L1";
const NUMBER_MAX: u32 = (1 << 24) - 1;

/// A series of changes in which each knows all before it. A process takes a random one, since its disk may be an old copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Writer(pub(super) u32);

/// One change of a record. Generation 0 stands for the plain change from which a lineage began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Dot {
    pub generation: u32,
    pub writer: Writer,
}

/// The last dot of each writer, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lineage(Vec<Dot>);

impl Writer {
    pub fn new(random: u64) -> Self {
        Self((random as u32 & NUMBER_MAX).max(1))
    }

    /// The writer of a node's plain changes.
    pub(super) fn of_node(node: NodeId) -> Self {
        Self::new(hash(&node))
    }

    pub(super) fn of(at: Hlc) -> Self {
        Lineage::of(at).and_then(|lineage| lineage.writers().next()).unwrap_or_else(|| Self::of_node(at.node))
    }
}

impl Lineage {
    /// None if the time is plain.
    pub fn of(at: Hlc) -> Option<Self> {
        let number = |bytes: &[u8]| u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
        let dot = |bytes: &[u8]| Dot { writer: Writer(number(bytes)), generation: number(&bytes[3..]) };
        let dots = at.node.as_bytes().strip_suffix(&MARK)?.chunks(6).map(dot);
        let dots: Vec<_> = dots.take_while(|dot| dot.writer.0 != 0).collect();
        (!dots.is_empty() && dots.is_sorted_by(|one, next| one > next)).then_some(Self(dots))
    }

    /// What a change knows if it begins from the one at this time.
    pub fn through(at: Hlc) -> Self {
        Self::of(at).unwrap_or_else(|| Self(vec![Dot { generation: 0, writer: Writer::new(hash(&at)) }]))
    }

    pub fn attach(&self, at: Hlc) -> Hlc {
        let mut bytes = [0; 32];
        for (dot, place) in self.0.iter().zip(bytes.chunks_mut(6)) {
            place[..3].copy_from_slice(&dot.writer.0.to_be_bytes()[1..]);
            place[3..].copy_from_slice(&dot.generation.to_be_bytes()[1..]);
        }
        bytes[30..].copy_from_slice(&MARK);
        Hlc { node: NodeId::from_bytes(bytes), ..at }
    }

    /// Adds a change. None if the generations are used up: a plain change then starts them again.
    pub fn next(&self, writer: Writer) -> Option<(Self, Dot)> {
        let dot = Dot { generation: self.0.first().map_or(0, |last| last.generation) + 1, writer };
        (dot.generation <= NUMBER_MAX).then(|| (self.join(&Self(vec![dot])), dot))
    }

    pub fn join(&self, other: &Self) -> Self {
        let (all, mut writers) = (BTreeSet::from_iter(self.0.iter().chain(&other.0)), BTreeSet::new());
        Self(all.into_iter().rev().filter(|dot| writers.insert(dot.writer)).take(DOTS_MAX).copied().collect())
    }

    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|dot| self.knows(*dot))
    }

    /// A full lineage is taken to know what precedes all of its dots.
    pub fn knows(&self, dot: Dot) -> bool {
        self.lists(dot) || self.0.get(DOTS_MAX - 1).is_some_and(|oldest| dot < *oldest)
    }

    pub fn lists(&self, dot: Dot) -> bool {
        self.0.iter().any(|own| own.writer == dot.writer && own.generation >= dot.generation)
    }

    pub fn newest(&self) -> Option<Dot> {
        self.0.first().copied()
    }

    /// The plain change from which it began.
    pub fn root(&self) -> Option<Dot> {
        self.0.last().copied().filter(|dot| dot.generation == 0)
    }

    pub fn may_have_root(&self) -> bool {
        self.root().is_some() || self.0.len() == DOTS_MAX
    }

    pub fn writers(&self) -> impl Iterator<Item = Writer> {
        self.0.iter().filter(|dot| dot.generation > 0).map(|dot| dot.writer)
    }
}
