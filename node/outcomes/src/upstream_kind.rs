//! The kinds of upstream that a fetch can go to.

use starling_proto::ring::Hop;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamKind {
    /// The owner of the key, or the replica that replaces it.
    Owner,
    /// The cache of the next replica, when the owner or the shield is slow to acknowledge.
    Hedge,
    /// The cache of the previous owner.
    Previous,
    /// A shield of the key.
    Shield,
    /// A cacheable request to the origin.
    Origin,
    /// The cache of a node that offered a popular object.
    Copy,
}

impl UpstreamKind {
    /// All variants, in counter order.
    pub const ALL: [Self; 6] =
        [Self::Owner, Self::Hedge, Self::Previous, Self::Shield, Self::Origin, Self::Copy];

    /// The hop of the upstream. A node that only looks in its cache waits for no other, so it ranks as the origin.
    pub fn hop(self) -> Hop {
        match self {
            Self::Owner => Hop::Owner,
            Self::Shield => Hop::Shield,
            Self::Hedge | Self::Previous | Self::Origin | Self::Copy => Hop::Origin,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::Hedge => "hedge",
            Self::Previous => "previous",
            Self::Shield => "shield",
            Self::Origin => "origin",
            Self::Copy => "copy",
        }
    }
}
