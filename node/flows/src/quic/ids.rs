//! Connection ids that name their node, and the tokens that reset their connections.
//!
//! ```text
//! id = 7 random bytes, the node's tag XOR a keyed hash of those, 2 bytes for the endpoint's own use
//! ```
//!
//! Without the key, the ids of one node look as unrelated as those of two (RFC 9000 section 5.1).

use starling_base::secret::ClusterSecret;
use starling_proto::NodeId;

use crate::peers::Tag;

/// `quinn` does not check that the id of a Retry is unused, so fewer bytes would lead some handshakes to another connection.
const RANDOM_BYTES: usize = 7;
/// The part of an id that names its node.
pub const NAMING_BYTES: usize = RANDOM_BYTES + Tag::BYTES;
pub const ID_BYTES: usize = NAMING_BYTES + 2;
pub const RESET_TOKEN_BYTES: usize = 16;
/// The highest bit of a packet marks a long header (RFC 8999 section 5).
const LONG_HEADER: u8 = 0x80;
/// A reset must look like a short packet with a long id (RFC 9000 section 10.3), and need be no longer.
const RESET_BYTES_MIN: usize = 21;
const RESET_BYTES_MAX: usize = 43;

/// Makes and reads the connection ids of one node.
#[derive(Clone)]
pub struct ConnectionIds {
    pub(crate) me: Tag,
    id_key: [u8; 32],
    reset_key: [u8; 32],
}

impl ConnectionIds {
    /// For a node that shares `secret` with others. Each of them can reset its connections.
    pub(crate) fn of_node(secret: &ClusterSecret, node: NodeId) -> Self {
        Self {
            me: Tag::of(node),
            id_key: secret.subkey("QUIC connection ids"),
            reset_key: secret.subkey("QUIC resets"),
        }
    }

    /// For a node that passes nothing on. No other node may have `secret` (RFC 9000 section 21.11).
    pub fn alone(secret: &ClusterSecret) -> Self {
        Self::of_node(secret, NodeId::from_bytes([0; 32]))
    }

    /// The beginning of a new id.
    pub fn generate(&self) -> [u8; NAMING_BYTES] {
        let random = rand::random();
        let mut id = [0; NAMING_BYTES];
        id[..RANDOM_BYTES].copy_from_slice(&random as &[u8; RANDOM_BYTES]);
        id[RANDOM_BYTES..].copy_from_slice(&self.mask(&random, self.me.0));
        id
    }

    pub fn is_own(&self, id: &[u8]) -> bool {
        self.node_of(id) == Some(self.me)
    }

    /// An id that a client has chosen, or a forged one, gives a tag that no node has.
    pub(crate) fn node_of(&self, id: &[u8]) -> Option<Tag> {
        let (random, rest) = id.as_array::<ID_BYTES>()?.split_first_chunk()?;
        Some(Tag(self.mask(random, *rest.first_chunk()?)))
    }

    pub fn reset_token(&self, id: &[u8]) -> [u8; RESET_TOKEN_BYTES] {
        *blake3::keyed_hash(&self.reset_key, id).as_bytes().first_chunk().expect("a hash is longer")
    }

    /// The packet that ends the connection of a datagram. It is shorter than that, so that two endpoints cannot loop.
    pub(crate) fn reset(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        if datagram.len() <= RESET_BYTES_MIN || datagram[0] & LONG_HEADER != 0 {
            return None;
        }
        let length = RESET_BYTES_MAX.min(datagram.len() - 1);
        let mut reset = Vec::from_iter((RESET_TOKEN_BYTES..length).map(|_| rand::random::<u8>()));
        reset[0] = 0x40 | reset[0] >> 2;
        reset.extend(self.reset_token(destination_id(datagram)?));
        Some(reset)
    }

    fn mask(&self, random: &[u8; RANDOM_BYTES], tag: [u8; Tag::BYTES]) -> [u8; Tag::BYTES] {
        let hash = blake3::keyed_hash(&self.id_key, random);
        std::array::from_fn(|at| tag[at] ^ hash.as_bytes()[at])
    }
}

/// The id that a client's datagram is addressed to.
pub(crate) fn destination_id(datagram: &[u8]) -> Option<&[u8]> {
    if datagram.first()? & LONG_HEADER == 0 {
        return datagram.get(1..=ID_BYTES);
    }
    let (length, rest) = datagram.get(5..)?.split_first()?;
    rest.get(..usize::from(*length))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn ids(secret: &str, node: u8) -> ConnectionIds {
        ConnectionIds::of_node(&ClusterSecret::derive(secret.as_bytes()), NodeId::from_bytes([node; 32]))
    }

    #[test]
    fn only_the_mesh_reads_the_node_of_an_id() {
        let (owner, neighbour, stranger) = (ids("ours", 1), ids("ours", 2), ids("theirs", 1));
        let issued = Vec::from_iter((0..1_000).map(|_| [&owner.generate()[..], &[0, 0]].concat()));
        for id in &issued {
            assert_eq!(neighbour.node_of(id), Some(owner.me));
            assert!(owner.is_own(id) && !neighbour.is_own(id) && !stranger.is_own(id));
        }
        for at in 0..NAMING_BYTES {
            assert!(
                issued.iter().map(|id| id[at]).collect::<HashSet<_>>().len() > 200,
                "byte {at} links ids"
            );
        }
    }

    #[test]
    fn a_reset_is_shorter_than_its_cause() {
        for length in 0..100 {
            let reset = ids("ours", 1).reset(&vec![0x40; length]);
            assert_eq!(reset.is_some(), length > RESET_BYTES_MIN);
            assert!(reset.is_none_or(|reset| (RESET_BYTES_MIN..length).contains(&reset.len())));
        }
        assert_eq!(ids("ours", 1).reset(&[0xc0; 1_200]), None);
    }

    /// Nodes of two releases read each other's ids, and reset them.
    #[test]
    fn an_id_of_version_1_stays_readable() {
        let id = hex::decode("ca000e945b6db208120e8d070003").unwrap();
        assert!(ids("ours", 1).is_own(&id));
        assert_eq!(hex::encode(ids("ours", 2).reset_token(&id)), "a401d07ba77976ccebf958b7b163b170");
    }
}
