//! A socket that sends an unvalidated address at most three times what it has received from it (RFC 9000 section 8.1).
//!
//! `quinn` keeps the same count, but begins a full datagram while one byte of the budget is left. This socket holds back what
//! crosses the limit, and sends it as soon as the client has sent more or has proven its address. Dropping it instead would cost the
//! client a retransmission.
//!
//! | event | the account of the address |
//! | --- | --- |
//! | an Initial packet arrives | opens, and counts all that arrives from then on |
//! | the listener accepts a handshake without a valid token | limits what is sent |
//! | a packet arrives with the connection id that was sent there | closes, since only the holder of the address knows that id |
//! | `quinn` begins a datagram beyond the limit | closes, since `quinn` does so only for another connection or a validated one |
//!
//! A spoofed handshake can thus delay one datagram of an established connection, and no more.

use std::{
    collections::HashMap,
    io::{self, IoSliceMut},
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use parking_lot::Mutex;
use quinn::{
    AsyncUdpSocket, Incoming, UdpPoller,
    udp::{EcnCodepoint, RecvMeta, Transmit},
};

const FACTOR: usize = 3;
/// A socket remembers between this many addresses and twice as many. A forgotten one has the limit of `quinn` alone.
const ACCOUNTS_MAX: usize = 1_024;

/// The bits of a packet's first byte that mark a long header, and those that give its type too (RFC 9000 section 17.2).
const LONG_HEADER: u8 = 0x80;
const TYPE_MASK: u8 = 0xb0;
const INITIAL: u8 = 0x80;
const HANDSHAKE: u8 = 0xa0;

#[derive(Debug)]
pub(super) struct LimitedSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    accounts: Mutex<Accounts>,
}

#[derive(Debug, Default)]
struct Accounts {
    recent: HashMap<SocketAddr, Account>,
    older: HashMap<SocketAddr, Account>,
}

#[derive(Debug, Default)]
struct Account {
    is_limited: bool,
    received_bytes: usize,
    /// This includes the held datagram, as the count of `quinn` does.
    sent_bytes: usize,
    /// The connection id that this node has chosen, and has sent to the address.
    own_id: Option<Vec<u8>>,
    held: Option<Datagram>,
}

#[derive(Debug)]
struct Datagram {
    contents: Vec<u8>,
    ecn: Option<EcnCodepoint>,
    src_ip: Option<IpAddr>,
}

impl LimitedSocket {
    pub(super) fn new(socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self { socket, accounts: Mutex::default() }
    }

    /// Applies the limit to a handshake that is about to be accepted, unless a token has validated its address.
    pub(super) fn begin_handshake(&self, incoming: &Incoming) {
        let address = incoming.remote_address();
        let mut accounts = self.accounts.lock();
        if incoming.remote_address_validated() {
            accounts.close(address);
        } else if let Some(account) = accounts.find(address) {
            account.is_limited = true;
        }
    }

    fn release(&self, destination: SocketAddr, held: Option<Datagram>) {
        if let Some(Datagram { contents, ecn, src_ip }) = held {
            let transmit = Transmit { destination, ecn, contents: &contents, segment_size: None, src_ip };
            // A full buffer loses the datagram, which `quinn` then sends again.
            let _ = self.socket.try_send(&transmit);
        }
    }
}

impl AsyncUdpSocket for LimitedSocket {
    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        let address = transmit.destination;
        let Some(budget_bytes) = self.accounts.lock().budget_bytes(address) else {
            return self.socket.try_send(transmit);
        };
        let Some(allowed_bytes) = allowed_bytes(transmit, budget_bytes) else {
            let held = self.accounts.lock().close(address);
            self.release(address, held);
            return self.socket.try_send(transmit);
        };

        let (contents, rest) = transmit.contents.split_at(allowed_bytes);
        if !contents.is_empty() {
            let segment_size = transmit.segment_size.filter(|size| *size < contents.len());
            // After an error `quinn` offers the same bytes again, so they must not be counted yet.
            self.socket.try_send(&Transmit { contents, segment_size, ..*transmit })?;
        }
        let due = self.accounts.lock().count_sent(transmit, rest);
        self.release(address, due);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        batches: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_recv(context, buffers, batches))?;
        for (batch, buffer) in batches.iter().zip(buffers.iter()).take(count) {
            let due = self.accounts.lock().count_received(batch.addr, &buffer[..batch.len]);
            self.release(batch.addr, due);
        }
        Poll::Ready(Ok(count))
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

impl Accounts {
    fn find(&mut self, address: SocketAddr) -> Option<&mut Account> {
        self.recent.get_mut(&address).or_else(|| self.older.get_mut(&address))
    }

    /// Ends the limit of an address, and returns the datagram that was held for it.
    fn close(&mut self, address: SocketAddr) -> Option<Datagram> {
        self.recent.remove(&address).or_else(|| self.older.remove(&address))?.held
    }

    /// What may still be sent to an address, or `None` if it has no limit.
    fn budget_bytes(&mut self, address: SocketAddr) -> Option<usize> {
        let account = self.find(address).filter(|account| account.is_limited)?;
        Some((FACTOR * account.received_bytes).saturating_sub(account.sent_bytes))
    }

    /// Counts a batch of datagrams, and returns the held one if it may now be sent.
    fn count_received(&mut self, address: SocketAddr, batch: &[u8]) -> Option<Datagram> {
        if batch.first()? & TYPE_MASK == INITIAL && self.find(address).is_none() {
            if self.recent.len() == ACCOUNTS_MAX {
                self.older = std::mem::take(&mut self.recent);
            }
            self.recent.insert(address, Account::default());
        }

        let account = self.find(address)?;
        account.received_bytes += batch.len();
        if LongHeader::read(batch)
            .is_some_and(|header| account.own_id.as_deref() == Some(header.destination_id))
        {
            return self.close(address);
        }
        account.take_due()
    }

    /// Counts a transmit, and holds its unsent `rest`. It returns that rest if the client has sent enough meanwhile.
    fn count_sent(&mut self, transmit: &Transmit, rest: &[u8]) -> Option<Datagram> {
        let mut held = None;
        if !rest.is_empty() {
            held = Some(Datagram { contents: rest.to_vec(), ecn: transmit.ecn, src_ip: transmit.src_ip });
        }
        let Some(account) = self.find(transmit.destination) else { return held };

        account.sent_bytes += transmit.contents.len();
        if let Some(header) = LongHeader::read(transmit.contents) {
            account.own_id = Some(header.source_id.to_vec());
        }
        if held.is_some() {
            account.held = held;
        }
        account.take_due()
    }
}

impl Account {
    fn take_due(&mut self) -> Option<Datagram> {
        if self.sent_bytes <= FACTOR * self.received_bytes { self.held.take() } else { None }
    }
}

/// How much of a transmit fits the budget, or `None` if its last datagram begins beyond it.
fn allowed_bytes(transmit: &Transmit, budget_bytes: usize) -> Option<usize> {
    let length = transmit.contents.len();
    if length <= budget_bytes {
        return Some(length);
    }
    let last_start = transmit.segment_size.map_or(0, |size| (length - 1) / size * size);
    if last_start >= budget_bytes {
        return None;
    }
    // The end of the handshake shares its datagram with 1-RTT data, and must not wait a round trip for that.
    let handshake_end =
        handshake_packet_bytes(&transmit.contents[last_start..]).map(|bytes| last_start + bytes);
    Some(handshake_end.filter(|end| *end <= budget_bytes).unwrap_or(last_start))
}

/// The size of the Handshake packet with which a datagram of `quinn` begins.
fn handshake_packet_bytes(datagram: &[u8]) -> Option<usize> {
    if datagram.first()? & TYPE_MASK != HANDSHAKE {
        return None;
    }
    // `quinn` always writes the length in two bytes, whose highest two bits say so (RFC 9000 section 16).
    let (length, payload) = LongHeader::read(datagram)?.rest.split_first_chunk::<2>()?;
    Some(datagram.len() - payload.len() + usize::from(u16::from_be_bytes(*length) & 0x3fff))
}

/// The connection ids of a long header, and what follows them (RFC 8999 section 5.1).
struct LongHeader<'a> {
    destination_id: &'a [u8],
    source_id: &'a [u8],
    rest: &'a [u8],
}

impl<'a> LongHeader<'a> {
    fn read(packet: &'a [u8]) -> Option<Self> {
        let split_id = |bytes: &'a [u8]| {
            let (length, rest) = bytes.split_first()?;
            rest.split_at_checked(usize::from(*length))
        };
        if packet.first()? & LONG_HEADER == 0 {
            return None;
        }
        let after_version = packet.get(5..)?;
        let (destination_id, rest) = split_id(after_version)?;
        let (source_id, rest) = split_id(rest)?;
        Some(Self { destination_id, source_id, rest })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

    /// A packet with ids of one byte.
    fn packet(kind: u8, destination_id: u8, source_id: u8, bytes: usize) -> Vec<u8> {
        let mut packet = vec![kind, 0, 0, 0, 1, 1, destination_id, 1, source_id];
        packet.extend((0x4000 | (bytes as u16 - 11)).to_be_bytes());
        packet.resize(bytes, 0);
        packet
    }

    fn transmit(contents: &[u8]) -> Transmit<'_> {
        Transmit { destination: CLIENT, ecn: None, contents, segment_size: Some(1_200), src_ip: None }
    }

    /// The client has sent 1,250 bytes. The node has answered with the id 7, and holds the fourth of its datagrams.
    fn holding() -> Accounts {
        let mut accounts = Accounts::default();
        accounts.count_received(CLIENT, &packet(INITIAL, 1, 2, 1_250));
        accounts.find(CLIENT).unwrap().is_limited = true;
        assert_eq!(accounts.budget_bytes(CLIENT), Some(3_750));
        let flight = packet(HANDSHAKE, 2, 7, 1_200).repeat(4);
        assert!(accounts.count_sent(&transmit(&flight), &flight[3_600..]).is_none());
        accounts
    }

    #[test]
    fn a_transmit_is_cut_after_its_last_datagram_or_handshake_packet_that_fits() {
        let flight = [packet(HANDSHAKE, 2, 7, 1_200), packet(HANDSHAKE, 2, 7, 300), vec![0x40; 900]].concat();
        for (budget_bytes, expected) in [
            (2_400, Some(2_400)),
            (2_399, Some(1_500)),
            (1_500, Some(1_500)),
            (1_499, Some(1_200)),
            (1_200, None),
        ] {
            assert_eq!(allowed_bytes(&transmit(&flight), budget_bytes), expected, "{budget_bytes}");
        }
    }

    #[test]
    fn a_held_datagram_is_due_when_the_client_has_sent_a_third_of_all() {
        let mut accounts = holding();
        assert!(accounts.count_received(CLIENT, &packet(HANDSHAKE, 1, 2, 349)).is_none());
        assert_eq!(accounts.count_received(CLIENT, &[0x40]).unwrap().contents.len(), 1_200);
        assert_eq!(accounts.budget_bytes(CLIENT), Some(0));
    }

    #[test]
    fn the_id_that_the_node_has_chosen_ends_the_limit() {
        let mut accounts = holding();
        assert!(accounts.count_received(CLIENT, &packet(HANDSHAKE, 7, 2, 50)).is_some());
        assert_eq!(accounts.budget_bytes(CLIENT), None);

        accounts.count_received(CLIENT, &packet(INITIAL, 7, 2, 1_200));
        assert_eq!(accounts.budget_bytes(CLIENT), None, "a late Initial packet renews no limit");
    }

    #[test]
    fn spoofed_addresses_take_bounded_memory() {
        let mut accounts = Accounts::default();
        for port in 0..5 * ACCOUNTS_MAX as u16 {
            accounts.count_received(SocketAddr::new(CLIENT.ip(), port), &[INITIAL]);
        }
        assert_eq!(accounts.recent.len() + accounts.older.len(), 2 * ACCOUNTS_MAX);
    }
}
