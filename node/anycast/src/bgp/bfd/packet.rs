//! Control packets (RFC 5880 section 4.1), without authentication.

use starling_api::bfd::State;

/// The packet length without authentication, in bytes.
pub const LENGTH: usize = 24;

const VERSION: u8 = 1;
const POLL: u8 = 0x20;
const FINAL: u8 = 0x10;
const AUTHENTICATED: u8 = 0x04;
const DEMAND: u8 = 0x02;
const MULTIPOINT: u8 = 0x01;

/// Why a session went down (RFC 5880 section 4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Diagnostic {
    /// No diagnostic.
    #[default]
    None = 0,
    /// The detection time expired.
    Expired = 1,
    /// The neighbour signalled Down.
    Neighbour = 3,
    /// The local runtime is stalled.
    Stalled = 4,
    /// Administratively down.
    Administrative = 7,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// Why the sender's session last went down. It is a raw code because not all codes are modelled.
    pub diagnostic: u8,
    pub state: State,
    /// The sender wants an answer at once.
    pub poll: bool,
    /// The reply to a Poll.
    pub is_final: bool,
    /// The sender requests demand mode.
    pub demand: bool,
    /// The detection time multiplier.
    pub multiplier: u8,
    /// The sender's discriminator.
    pub my: u32,
    /// The receiver's discriminator; 0 if unknown.
    pub your: u32,
    /// The desired minimum transmit interval, in microseconds.
    pub min_tx_us: u32,
    /// The required minimum receive interval, in microseconds; 0 requests no packets.
    pub min_rx_us: u32,
}

impl Packet {
    /// Returns `None` if the packet must be discarded (RFC 5880 section 6.8.6).
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let packet: &[u8; LENGTH] = bytes.first_chunk()?;
        let [first, second, multiplier, length, words @ ..] = packet;
        let word = |at: usize| words.get(4 * at..)?.first_chunk().map(|word| u32::from_be_bytes(*word));
        let is_whole = (LENGTH..=bytes.len()).contains(&usize::from(*length));
        let is_known = first >> 5 == VERSION && second & (AUTHENTICATED | MULTIPOINT) == 0;
        let state = match second >> 6 {
            0 => State::AdminDown,
            1 => State::Down,
            2 => State::Init,
            _ => State::Up,
        };
        let (my, your) = (word(0)?, word(1)?);
        let is_sound = *multiplier != 0 && my != 0;
        // Your Discriminator may be zero only in Down and AdminDown.
        let names_session = your != 0 || matches!(state, State::Down | State::AdminDown);
        (is_whole && is_known && is_sound && names_session).then_some(Self {
            diagnostic: first & 0x1f,
            state,
            poll: second & POLL != 0,
            is_final: second & FINAL != 0,
            demand: second & DEMAND != 0,
            multiplier: *multiplier,
            my,
            your,
            min_tx_us: word(2)?,
            min_rx_us: word(3)?,
        })
    }

    /// Encodes the packet, with an echo interval of 0.
    pub fn encode(&self) -> [u8; LENGTH] {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let flags = flag(self.poll, POLL) | flag(self.is_final, FINAL) | flag(self.demand, DEMAND);
        let mut bytes = [0; LENGTH];
        bytes[0] = VERSION << 5 | self.diagnostic & 0x1f;
        bytes[1] = (self.state as u8) << 6 | flags;
        bytes[2] = self.multiplier;
        bytes[3] = LENGTH as u8;
        for (at, word) in [self.my, self.your, self.min_tx_us, self.min_rx_us].into_iter().enumerate() {
            bytes[4 + 4 * at..8 + 4 * at].copy_from_slice(&word.to_be_bytes());
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn packet() -> Packet {
        Packet {
            diagnostic: 3,
            state: State::Up,
            poll: true,
            is_final: false,
            demand: false,
            multiplier: 3,
            my: 0x0102_0304,
            your: 0x0506_0708,
            min_tx_us: 100_000,
            min_rx_us: 50_000,
        }
    }

    #[test]
    fn a_packet_is_as_the_rfc_draws_it() {
        let expected =
            [0x23, 0xe0, 3, 24, 1, 2, 3, 4, 5, 6, 7, 8, 0, 1, 0x86, 0xa0, 0, 0, 0xc3, 0x50, 0, 0, 0, 0];
        assert_eq!(packet().encode(), expected);
        assert_eq!(Packet::decode(&expected), Some(packet()));
    }

    #[test]
    fn packets_are_discarded_as_the_rfc_requires() {
        let good = packet().encode();
        let with = |at: usize, byte: u8| {
            let mut bytes = good;
            bytes[at] = byte;
            Packet::decode(&bytes)
        };
        assert_eq!(with(0, 0x43), None, "version 2");
        assert_eq!(with(1, 0xc4), None, "authenticated");
        assert_eq!(with(1, 0xc1), None, "multipoint");
        assert_eq!(with(2, 0), None, "multiplier 0");
        assert_eq!(with(3, 23), None, "shorter than a packet");
        assert_eq!(with(3, 25), None, "longer than what came");
        assert_eq!(Packet::decode(&good[..23]), None);
        assert_eq!(Packet::decode(&Packet { my: 0, ..packet() }.encode()), None);
        assert_eq!(Packet::decode(&Packet { your: 0, ..packet() }.encode()), None, "up, but of no session");
        assert!(Packet::decode(&Packet { your: 0, state: State::Down, ..packet() }.encode()).is_some());
        let padded: Vec<u8> = good.iter().copied().chain([0; 8]).collect();
        assert_eq!(Packet::decode(&padded), Some(packet()), "what follows is no part of it");
    }

    proptest! {
        #[test]
        fn any_packet_is_parsed_or_discarded(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            if let Some(packet) = Packet::decode(&bytes) {
                prop_assert_eq!(Packet::decode(&packet.encode()), Some(packet));
            }
        }
    }
}
