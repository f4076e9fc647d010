//! Control packets (RFC 5880 section 4.1), without authentication.

/// A packet without authentication has so many bytes.
pub const LENGTH: usize = 24;

const VERSION: u8 = 1;
const POLL: u8 = 0x20;
const FINAL: u8 = 0x10;
const AUTHENTICATED: u8 = 0x04;
const DEMAND: u8 = 0x02;
const MULTIPOINT: u8 = 0x01;

/// Where a session stands (RFC 5880 section 6.2).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "BfdState")]
pub enum State {
    /// Ended on purpose.
    AdminDown = 0,
    /// The other side is not heard, or does not hear.
    #[default]
    Down = 1,
    /// The other side is heard.
    Init = 2,
    /// Both sides hear each other.
    Up = 3,
}

/// Why a session went down (RFC 5880 section 4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Diagnostic {
    /// It did not, or does not say.
    #[default]
    None = 0,
    /// The other side was not heard in time.
    Expired = 1,
    /// The other side said so.
    Neighbour = 3,
    /// This side stands still.
    Stalled = 4,
    /// On purpose.
    Administrative = 7,
}

/// A control packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// Why the sender's session last went down; only a number, as some are not told apart here.
    pub diagnostic: u8,
    /// The sender's state.
    pub state: State,
    /// The sender wants an answer at once.
    pub poll: bool,
    /// This is the answer.
    pub is_final: bool,
    /// The sender wants no packets but answers while both sides are up.
    pub demand: bool,
    /// So many packets missing are the sender missing.
    pub multiplier: u8,
    /// The sender's number of the session.
    pub my: u32,
    /// The receiver's number of it; 0 when the sender does not know it.
    pub your: u32,
    /// The sender would send this often, in microseconds.
    pub min_tx_us: u32,
    /// The sender can take packets this often, in microseconds; 0: none at all.
    pub min_rx_us: u32,
}

impl Packet {
    /// What a packet says; none when it is to be dropped without more ado (RFC 5880 section 6.8.6).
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
        // Only who has not heard the other side yet may not know its number.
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

    /// The packet on the wire. Without echo (the last word is 0).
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
    fn what_the_rfc_wants_dropped_is_dropped() {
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
        fn whatever_comes_is_read_or_dropped(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            if let Some(packet) = Packet::decode(&bytes) {
                prop_assert_eq!(Packet::decode(&packet.encode()), Some(packet));
            }
        }
    }
}
