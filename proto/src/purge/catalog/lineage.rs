//! Which earlier changes of its record a change knew: a version vector of the last writers.
//!
//! It takes the place of the node id in the change's [`Hlc`]. Earlier releases use those 32 bytes only to break ties, so they
//! store, relay and back up the lineage of every service, record and deletion. The bytes are five dots, the newest first, and
//! [`MARK`]. A dot is a writer and a generation of three bytes each. A time without a lineage is *plain*.
//!
//! A value that merges in [units](super::units) is changed without regard to other writers, so it holds the older dots itself.

use std::collections::BTreeSet;

use super::Hlc;
use crate::NodeId;
use crate::codec::hash;

const DOTS_IN_TIME: usize = 5;
/// With the older dots, which take about ten bytes each.
const DOTS_MAX: usize = 64;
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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lineage {
    /// The last dot of each writer, the newest first.
    pub dots: Vec<Dot>,
    /// The dots before this one had no room. They are all taken to be known.
    pub floor: Option<Dot>,
}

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
        let floor = dots.get(DOTS_IN_TIME - 1).copied();
        (!dots.is_empty() && dots.is_sorted_by(|one, next| one > next)).then_some(Self { dots, floor })
    }

    /// What a change knows if it begins from the one at this time.
    pub fn through(at: Hlc) -> Self {
        Self::of(at).unwrap_or_else(|| Self::only(Dot { generation: 0, writer: Writer::new(hash(&at)) }))
    }

    /// Adds the part that had no room in a time. It asks for that only if the time was full.
    pub fn with_older(self, older: impl FnOnce() -> Option<Self>) -> Self {
        match self.floor.and_then(|_| older()) {
            Some(older) => Self { floor: None, ..self }.join(&older),
            None => self,
        }
    }

    fn only(dot: Dot) -> Self {
        Self { dots: vec![dot], floor: None }
    }

    pub fn attach(&self, at: Hlc) -> Hlc {
        let mut bytes = [0; 32];
        for (dot, place) in self.dots.iter().zip(bytes.as_chunks_mut::<6>().0) {
            place[..3].copy_from_slice(&dot.writer.0.to_be_bytes()[1..]);
            place[3..].copy_from_slice(&dot.generation.to_be_bytes()[1..]);
        }
        bytes[30..].copy_from_slice(&MARK);
        Hlc { node: NodeId::from_bytes(bytes), ..at }
    }

    /// The part that has no room in a time. None if a time has room to spare.
    pub fn older(&self) -> Option<Self> {
        Some(Self { dots: self.dots.get(DOTS_IN_TIME..)?.to_vec(), floor: self.floor })
    }

    /// Adds a change. None if the generations are used up: a plain change then starts them again.
    pub fn next(&self, writer: Writer) -> Option<(Self, Dot)> {
        let dot = Dot { generation: self.newest().map_or(0, |last| last.generation) + 1, writer };
        (dot.generation <= NUMBER_MAX).then(|| (self.join(&Self::only(dot)), dot))
    }

    pub fn join(&self, other: &Self) -> Self {
        let (all, mut writers) = (BTreeSet::from_iter(self.dots.iter().chain(&other.dots)), BTreeSet::new());
        let mut dots =
            Vec::from_iter(all.into_iter().rev().filter(|dot| writers.insert(dot.writer)).copied());
        let last_kept = (dots.len() > DOTS_MAX).then(|| dots[DOTS_MAX - 1]);
        dots.truncate(DOTS_MAX);
        Self { dots, floor: last_kept.max(self.floor).max(other.floor) }
    }

    pub fn includes(&self, other: &Self) -> bool {
        other.dots.iter().all(|dot| self.knows(*dot))
    }

    pub fn knows(&self, dot: Dot) -> bool {
        self.lists(dot) || self.floor.is_some_and(|floor| dot < floor)
    }

    pub fn lists(&self, dot: Dot) -> bool {
        self.dots.iter().any(|own| own.writer == dot.writer && own.generation >= dot.generation)
    }

    pub fn newest(&self) -> Option<Dot> {
        self.dots.first().copied()
    }

    /// The plain change from which it began.
    pub fn root(&self) -> Option<Dot> {
        self.dots.last().copied().filter(|dot| dot.generation == 0)
    }

    pub fn may_have_root(&self) -> bool {
        self.root().is_some() || self.floor.is_some()
    }

    pub fn writers(&self) -> impl Iterator<Item = Writer> {
        self.dots.iter().filter(|dot| dot.generation > 0).map(|dot| dot.writer)
    }
}
