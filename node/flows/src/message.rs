//! What nodes send each other.
//!
//! ```text
//! datagram = MARK, nonce, AES-GCM-SIV(version, sender, message), with the recipient as associated data
//! ```
//!
//! A client's packet may fill its path, and many paths drop fragments. So a long message travels in pieces.

use std::{collections::VecDeque, net::SocketAddr};

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_base::secret::ClusterSecret;
use starling_proto::codec::{Codec, Trailing};

use crate::{packet::Flow, peers::Tag};

/// The first bytes of a datagram, by which the kernel separates it from the link's QUIC.
pub(crate) const MARK: [u8; 4] = *b"\0SF1";
/// This fits the smallest MTU of IPv6.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 1_232;
/// So many connections of IPv6 fit one question.
pub(crate) const FLOWS_PER_QUESTION: usize = 24;
const SEAL_BYTES: usize = MARK.len() + NONCE_LEN + MAX_TAG_LEN;
/// The rest of a datagram is for the seal, the sender and the piece's numbers.
const PIECE_BYTES: usize = DATAGRAM_BYTES_MAX - SEAL_BYTES - 24;
/// The pieces of a message are sent together, so only loss leaves one unfinished.
const UNFINISHED_MAX: usize = 64;
const CODEC: Codec<{ 1 << 20 }> = Codec { version: 1, bytes_max: 128 << 10, trailing: Trailing::Skipped };

/// The connections that a node has. Each bit stands for one of the question, the lowest for the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claims {
    pub open: u32,
    /// The node has closed these, and may have bytes left to send.
    pub closing: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Asks which of these connections the recipient has. A node that has just started may not know the sender's address.
    Question {
        number: u32,
        reply_to: SocketAddr,
        flows: Vec<Flow>,
    },
    Answer {
        number: u32,
        claims: Claims,
    },
    /// An IP packet for a TCP connection of the recipient.
    Tcp(Bytes),
    /// A datagram for a QUIC connection of the recipient.
    Quic {
        client: SocketAddr,
        service: SocketAddr,
        datagram: Bytes,
    },
    Piece(Piece),
    /// Asks whether the recipient still runs.
    Ping {
        reply_to: SocketAddr,
    },
    Pong,
}

/// A part of an encoded message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Piece {
    message: u32,
    index: u8,
    count: u8,
    bytes: Bytes,
}

/// Encrypts and decrypts the messages of one node.
pub(crate) struct Sealer {
    me: Tag,
    /// This mode is safe with random nonces for as many messages as a mesh sends.
    key: LessSafeKey,
}

impl Sealer {
    pub fn new(secret: &ClusterSecret, me: Tag) -> Self {
        let key = UnboundKey::new(&AES_256_GCM_SIV, &secret.subkey::<32>("passed packets"));
        Self { me, key: LessSafeKey::new(key.expect("the key has this length")) }
    }

    /// The datagrams that carry a message.
    pub fn seal(&self, to: Tag, message: &Message) -> Vec<Vec<u8>> {
        let plain = self.encode(message);
        if plain.len() + SEAL_BYTES <= DATAGRAM_BYTES_MAX {
            return vec![self.encrypt(to, plain)];
        }
        let (message, count) = (rand::random(), plain.len().div_ceil(PIECE_BYTES) as u8);
        let pieces = (0..).zip(plain.chunks(PIECE_BYTES)).map(|(index, bytes)| {
            Message::Piece(Piece { message, index, count, bytes: Bytes::copy_from_slice(bytes) })
        });
        pieces.map(|piece| self.encrypt(to, self.encode(&piece))).collect()
    }

    /// Returns the sender and its message, unless the datagram is forged, for another node, or of a later release.
    pub fn open(&self, datagram: &mut [u8]) -> Option<(Tag, Message)> {
        let (nonce, sealed) = datagram.get_mut(MARK.len()..)?.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        CODEC.decode(self.key.open_in_place(nonce, Aad::from(self.me.0), sealed).ok()?).ok()
    }

    fn encode(&self, message: &Message) -> Vec<u8> {
        CODEC.encode(&(self.me, message)).expect("an IP packet is shorter than the limit")
    }

    fn encrypt(&self, to: Tag, mut bytes: Vec<u8>) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(to.0), &mut bytes)
            .expect("the message is short");
        [&MARK[..], &nonce, &bytes].concat()
    }
}

/// Joins pieces to messages.
#[derive(Default)]
pub(crate) struct Pieces(VecDeque<Unfinished>);

struct Unfinished {
    sender: Tag,
    message: u32,
    pieces: Vec<Option<Bytes>>,
}

impl Pieces {
    /// Returns the message if this was its last piece.
    pub fn add(&mut self, sender: Tag, piece: Piece) -> Option<Message> {
        let known = self.0.iter().rposition(|one| one.sender == sender && one.message == piece.message);
        let mut one = known.and_then(|place| self.0.remove(place)).unwrap_or_else(|| Unfinished {
            sender,
            message: piece.message,
            pieces: vec![None; piece.count.into()],
        });
        *one.pieces.get_mut(usize::from(piece.index))? = Some(piece.bytes);

        if let Some(all) = one.pieces.iter().map(Option::as_deref).collect::<Option<Vec<_>>>() {
            let (_, message): (Tag, _) = CODEC.decode(&all.concat()).ok()?;
            return Some(message);
        }
        if self.0.len() == UNFINISHED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(one);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENDER: Tag = Tag([1; 5]);
    const RECIPIENT: Tag = Tag([2; 5]);

    fn sealer(secret: &str, me: Tag) -> Sealer {
        Sealer::new(&ClusterSecret::derive(secret.as_bytes()), me)
    }

    #[test]
    fn only_its_recipient_in_the_same_mesh_opens_an_unchanged_datagram() {
        let message = Message::Tcp(Bytes::from_static(b"a client's packet"));
        let datagram = sealer("ours", SENDER).seal(RECIPIENT, &message).remove(0);
        assert_eq!(sealer("ours", RECIPIENT).open(&mut datagram.clone()), Some((SENDER, message)));
        assert_eq!(sealer("ours", SENDER).open(&mut datagram.clone()), None);
        assert_eq!(sealer("theirs", RECIPIENT).open(&mut datagram.clone()), None);
        for at in MARK.len()..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            assert_eq!(sealer("ours", RECIPIENT).open(&mut changed), None, "byte {at}");
            assert_eq!(sealer("ours", RECIPIENT).open(&mut datagram.clone()[..at]), None, "cut at {at}");
        }
    }

    #[test]
    fn a_packet_of_any_length_arrives_in_short_datagrams_of_any_order() {
        let (sender, recipient) = (sealer("ours", SENDER), sealer("ours", RECIPIENT));
        let mut pieces = Pieces::default();
        for length in (1_150..1_250).chain([1, 1_500, 9_000, 65_535]) {
            let message = Message::Tcp((0..length).map(|number| number as u8).collect());
            let mut arrived = Vec::new();
            for mut datagram in sender.seal(RECIPIENT, &message).into_iter().rev() {
                assert!(datagram.len() <= DATAGRAM_BYTES_MAX, "{length}");
                arrived.extend(match recipient.open(&mut datagram).unwrap() {
                    (sender, Message::Piece(piece)) => pieces.add(sender, piece),
                    (_, whole) => Some(whole),
                });
            }
            assert_eq!(arrived, [message]);
        }
    }

    #[test]
    fn lost_pieces_take_bounded_memory() {
        let mut pieces = Pieces::default();
        for message in 0..1_000 {
            assert_eq!(pieces.add(SENDER, Piece { message, index: 0, count: 2, bytes: Bytes::new() }), None);
        }
        assert_eq!(pieces.0.len(), UNFINISHED_MAX);
    }

    #[test]
    fn the_longest_question_is_one_datagram() {
        let address = "[2001:db8::1]:65535".parse().unwrap();
        let flows = vec![Flow { client: address, service: address }; FLOWS_PER_QUESTION];
        let question = Message::Question { number: u32::MAX, reply_to: address, flows };
        assert_eq!(sealer("ours", SENDER).seal(RECIPIENT, &question).len(), 1);
    }

    /// Nodes of two releases exchange these.
    #[test]
    fn the_datagrams_of_version_1_stay_readable() {
        let (client, service) = ("198.51.100.7:40000".parse().unwrap(), "192.0.2.1:443".parse().unwrap());
        let bytes = Bytes::from_static(b"bytes");
        let messages = [
            Message::Question { number: 7, reply_to: service, flows: vec![Flow { client, service }] },
            Message::Answer { number: 7, claims: Claims { open: 1, closing: 2 } },
            Message::Tcp(bytes.clone()),
            Message::Quic { client, service, datagram: bytes.clone() },
            Message::Piece(Piece { message: 7, index: 1, count: 2, bytes }),
            Message::Ping { reply_to: service },
            Message::Pong,
        ];
        let datagrams = include_str!("../fixtures/datagrams-1.hex").lines();
        let opened = datagrams.map(|line| sealer("ours", RECIPIENT).open(&mut hex::decode(line).unwrap()));
        assert_eq!(Vec::from_iter(opened), messages.map(|message| Some((SENDER, message))));
    }
}
