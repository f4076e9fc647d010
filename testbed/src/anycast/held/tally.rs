//! What has happened to held connections.

use std::{fmt, net::IpAddr, time::Duration};

use tokio::time::Instant;

use super::plan::Kind;

#[derive(Clone, Debug)]
pub struct Fate {
    pub kind: Kind,
    pub vip: IpAddr,
    /// The node that has the connection.
    pub node: String,
    /// Whether its packets changed the node that they reach.
    pub has_moved: bool,
    /// The longest time by which a piece was late.
    pub longest_pause: Duration,
    pub end: Option<End>,
}

#[derive(Clone, Debug)]
pub struct End {
    /// When the client noticed it.
    pub at: Instant,
    pub cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The connection was reset or closed, with this error.
    Broken(String),
    /// Nothing arrived until the client gave up.
    Silent,
    /// Wrong bytes arrived.
    Damaged,
}

#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub fates: Vec<Fate>,
}

impl Tally {
    /// Adds the connections of another round.
    pub fn add(&mut self, other: Self) {
        self.fates.extend(other.fates);
    }

    /// Removes the connections of one node, and returns them.
    pub fn take_those_of(&mut self, node: &str) -> Self {
        Self { fates: self.fates.extract_if(.., |fate| fate.node == node).collect() }
    }

    pub fn moved(&self) -> usize {
        self.fates.iter().filter(|fate| fate.has_moved).count()
    }

    pub fn ends(&self) -> impl Iterator<Item = &End> {
        self.fates.iter().filter_map(|fate| fate.end.as_ref())
    }

    pub fn longest_pause(&self) -> Duration {
        self.fates.iter().map(|fate| fate.longest_pause).max().unwrap_or_default()
    }

    /// Describes the connection that ended first.
    pub fn first_end(&self) -> Option<String> {
        let ended = self.fates.iter().filter_map(|fate| Some((fate, fate.end.as_ref()?)));
        let (fate, end) = ended.min_by_key(|(_, end)| end.at)?;
        Some(format!("{:?} to {} at {}: {:?}", fate.kind, fate.vip, fate.node, end.cause))
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ended: Vec<&Fate> = self.fates.iter().filter(|fate| fate.end.is_some()).collect();
        write!(f, "{} of {} held connections moved, {} broke", self.moved(), self.fates.len(), ended.len())?;
        if !ended.is_empty() {
            let of = |kind: Kind| {
                format!("{} {}", ended.iter().filter(|fate| fate.kind == kind).count(), kind.plural())
            };
            let over_ipv6 = ended.iter().filter(|fate| fate.vip.is_ipv6()).count();
            write!(f, " ({}; {over_ipv6} over IPv6)", Kind::ALL.map(of).join(", "))?;
        }
        write!(f, "; longest pause {} ms", self.longest_pause().as_millis())
    }
}

#[cfg(test)]
impl Fate {
    /// A download that has moved and goes on.
    pub fn moved() -> Self {
        Self {
            kind: Kind::Download,
            vip: [198, 18, 0, 1].into(),
            node: "lon-1".to_owned(),
            has_moved: true,
            longest_pause: Duration::ZERO,
            end: None,
        }
    }
}
