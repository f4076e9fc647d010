//! Carries a client's datagram over loopback to the socket of its connection.
//!
//! ```text
//! envelope = datagram, addresses, their length, a keyed hash of all that, MARK
//! ```
//!
//! The datagram comes first, since the kernel picks the socket by its connection id.

use std::net::{IpAddr, SocketAddr};

use starling_base::secret::ClusterSecret;
use starling_proto::codec::{Codec, Trailing};

/// It spares the datagrams of clients the hash.
const MARK: &[u8] = b"\0passed1";
const CODEC: Codec<1024> = Codec { version: 1, bytes_max: u8::MAX as usize, trailing: Trailing::Skipped };

pub(crate) struct Envelopes([u8; 32]);

/// What an envelope holds.
#[derive(Debug, PartialEq, Eq)]
pub struct Opened {
    /// The datagram is the beginning of the envelope.
    pub datagram_bytes: usize,
    pub client: SocketAddr,
    /// The address to which the client has sent it.
    pub service: IpAddr,
}

impl Envelopes {
    pub fn new(secret: &ClusterSecret) -> Self {
        Self(secret.subkey("QUIC envelopes"))
    }

    pub fn close(&self, datagram: &[u8], client: SocketAddr, service: IpAddr) -> Vec<u8> {
        let addresses = CODEC.encode(&(client, service)).expect("two addresses are short");
        let mut envelope = [datagram, &addresses, &[addresses.len() as u8]].concat();
        let hash = blake3::keyed_hash(&self.0, &envelope);
        envelope.extend(hash.as_bytes().iter().chain(MARK));
        envelope
    }

    /// Returns `None` for any other datagram.
    pub fn open(&self, envelope: &[u8]) -> Option<Opened> {
        let (signed, hash) = envelope.strip_suffix(MARK)?.split_last_chunk::<{ blake3::OUT_LEN }>()?;
        // This comparison takes constant time.
        if blake3::keyed_hash(&self.0, signed) != *hash {
            return None;
        }
        let (addresses_bytes, rest) = signed.split_last()?;
        let datagram_bytes = rest.len().checked_sub(usize::from(*addresses_bytes))?;
        let (client, service) = CODEC.decode(&rest[datagram_bytes..]).ok()?;
        Some(Opened { datagram_bytes, client, service })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_name_another_address_for_itself() {
        let [ours, theirs] = [b"a", b"b"].map(|secret| Envelopes::new(&ClusterSecret::derive(secret)));
        let (client, service) = (([198, 51, 100, 7], 40_000).into(), [192, 0, 2, 1].into());
        let envelope = ours.close(b"datagram", client, service);
        assert_eq!(ours.open(&envelope), Some(Opened { datagram_bytes: 8, client, service }));
        assert_eq!(theirs.open(&envelope), None);
        for at in 0..envelope.len() {
            let mut changed = envelope.clone();
            changed[at] ^= 1;
            assert_eq!(ours.open(&changed), None, "byte {at}");
        }
    }
}
