//! Messages on the wire.
//!
//! Only this file uses the `rustbgpd-wire` crate. It encodes all we send (four-octet AS numbers with AS4_PATH,
//! MP_REACH, large communities, shutdown communication), maps decode errors to NOTIFICATIONs, and adds no dependencies.
//! Of the alternatives, `bgpkit-parser` targets archives and needs chrono and regex, `netgauze-bgp-pkt` needs many
//! crates, `routecore` encodes only what it holds as octets, and `bgp-rs` is GPL. The version is pinned because every
//! release is breaking.
//!
//! A message longer than [`MESSAGE_BYTES_MAX`] is rejected by its header, before allocation. Without a prefix
//! limit, only the framing of UPDATEs is parsed, since a node needs no routes. Ignoring their content satisfies RFC 7606.

use std::net::{Ipv4Addr, Ipv6Addr};

use bytes::{Bytes, BytesMut};
use rustbgpd_wire::{
    Afi, AsPath, AsPathSegment, Capability, EncodeError, Ipv4NlriEntry, Ipv4Prefix, Ipv4UnicastMode,
    Ipv6Prefix, LargeCommunity, MAX_MESSAGE_LEN, Message, MpReachNlri, MpUnreachNlri, NlriEntry,
    NotificationCode, NotificationMessage, OpenMessage, PathAttribute, Prefix as WirePrefix, Safi,
    UpdateMessage, decode_message, encode_message, notification, peek_message_length,
};
use starling_api::bgp::Family;
use starling_proto::traffic::{Attributes, Origin, PREPENDS_MAX, Prefix};

use super::settings::AS_TRANS;

/// A message is never longer (RFC 4271 section 4.1); longer ones (RFC 8654) are not negotiated.
pub const MESSAGE_BYTES_MAX: usize = MAX_MESSAGE_LEN as usize;

/// Communities of each kind that one route carries at most, so that a message always has room for prefixes.
pub const COMMUNITIES_MAX: usize = 64;

/// Prefixes in one message at most: with the longest attributes they still fit.
const PREFIXES_PER_MESSAGE: usize = 64;

/// The header marker, and the NOTIFICATION type (RFC 4271 section 4.1).
const MARKER: [u8; 16] = [0xff; 16];
const KIND_AT: usize = 18;
const NOTIFICATION: u8 = 3;

/// A message from the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    Open(Open),
    Keepalive,
    /// An UPDATE, whose content only a prefix limit reads.
    Update(Update),
    Notification(Notification),
    /// A ROUTE-REFRESH (RFC 2918).
    Refresh(Family),
    /// A refresh of an unsupported family, or a refresh demarcation (RFC 7313). Both are ignored.
    RefreshOther,
}

/// An UPDATE that is not parsed yet. The default is an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Update(Option<UpdateMessage>);

impl Update {
    /// The prefixes that it withdraws, and those that it announces. A malformed one has neither.
    pub fn prefixes(&self, is_four_octet: bool) -> [Vec<Prefix>; 2] {
        let Some(Ok(update)) = self.0.as_ref().map(|update| update.parse(is_four_octet, false, &[])) else {
            return Default::default();
        };
        let of_v4 =
            |entries: &[Ipv4NlriEntry]| entries.iter().map(|entry| WirePrefix::V4(entry.prefix)).collect();
        let (mut withdrawn, mut announced): (Vec<_>, Vec<_>) =
            (of_v4(&update.withdrawn), of_v4(&update.announced));
        for attribute in &update.attributes {
            match attribute {
                PathAttribute::MpUnreachNlri(more) => {
                    withdrawn.extend(more.withdrawn.iter().map(|one| one.prefix))
                }
                PathAttribute::MpReachNlri(more) => {
                    announced.extend(more.announced.iter().map(|one| one.prefix))
                }
                _ => {}
            }
        }
        let read = |prefix| match prefix {
            WirePrefix::V4(prefix) => Prefix::new(prefix.addr.into(), prefix.len).ok(),
            WirePrefix::V6(prefix) => Prefix::new(prefix.addr.into(), prefix.len).ok(),
        };
        [withdrawn, announced].map(|prefixes| prefixes.into_iter().filter_map(read).collect())
    }
}

/// The content of an OPEN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Open {
    /// The AS number, from the capability where there is one.
    pub asn: u32,
    /// The BGP identifier.
    pub router_id: Ipv4Addr,
    /// The hold time offered, in seconds.
    pub hold_s: u16,
    /// Whether AS numbers of four octets are understood (RFC 6793).
    pub is_four_octet: bool,
    /// IPv4 prefixes may be sent.
    pub v4: bool,
    /// IPv6 prefixes may be sent.
    pub v6: bool,
}

/// The content of a NOTIFICATION (RFC 4271 section 4.5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub code: u8,
    pub subcode: u8,
    pub data: Bytes,
    /// A description for the log.
    pub text: String,
}

impl Notification {
    /// Creates a locally detected fault.
    pub fn new(code: NotificationCode, subcode: u8, text: impl Into<String>) -> Self {
        Self { code: code.as_u8(), subcode, data: Bytes::new(), text: text.into() }
    }

    /// An administrative shutdown, with a `message` for the router's operators (RFC 9003).
    pub fn shutdown(message: &str) -> Self {
        Self {
            code: NotificationCode::Cease.as_u8(),
            subcode: notification::cease_subcode::ADMINISTRATIVE_SHUTDOWN,
            data: notification::encode_shutdown_communication(message),
            text: message.to_owned(),
        }
    }

    fn from_wire(heard: &NotificationMessage) -> Self {
        let mut text = notification::description(heard.code, heard.subcode).to_owned();
        if let Ok(Some(said)) = notification::extract_shutdown_communication(heard) {
            // Sanitise the peer's text, which has a bounded length, for the log.
            let said: String = said.chars().filter(|c| !c.is_control()).collect();
            text = format!("{text}: \"{said}\"");
        }
        Self { code: heard.code.as_u8(), subcode: heard.subcode, data: heard.data.clone(), text }
    }
}

/// Takes the next whole message from the front of `input`; none when it has not all come yet.
///
/// After a fault the stream is unusable. A malformed NOTIFICATION still counts as one, because it must not be answered
/// with another (RFC 4271 section 6.4).
pub fn take(input: &mut BytesMut) -> Result<Option<PeerMessage>, Notification> {
    let is_notification = input.get(KIND_AT) == Some(&NOTIFICATION) && input.starts_with(&MARKER);
    read(input).or_else(|fault| match is_notification {
        true => {
            input.clear();
            let text = format!("the router's message is malformed: {}", fault.text);
            Ok(Some(PeerMessage::Notification(Notification {
                code: 0,
                subcode: 0,
                data: Bytes::new(),
                text,
            })))
        }
        false => Err(fault),
    })
}

fn read(input: &mut BytesMut) -> Result<Option<PeerMessage>, Notification> {
    let fault = |error: rustbgpd_wire::DecodeError| {
        let (code, subcode, data) = error.to_notification();
        Notification { code: code.as_u8(), subcode, data, text: error.to_string() }
    };
    let Some(length) = peek_message_length(input, MAX_MESSAGE_LEN).map_err(fault)? else {
        return Ok(None);
    };
    let length = usize::from(length);
    if input.len() < length {
        input.reserve(length - input.len());
        return Ok(None);
    }
    let mut message = input.split_to(length).freeze();
    Ok(Some(match decode_message(&mut message, MAX_MESSAGE_LEN).map_err(fault)? {
        Message::Open(open) => PeerMessage::Open(hello(&open)),
        Message::Keepalive => PeerMessage::Keepalive,
        Message::Update(update) => PeerMessage::Update(Update(Some(update))),
        Message::Notification(heard) => PeerMessage::Notification(Notification::from_wire(&heard)),
        Message::RouteRefresh(refresh) => match (refresh.subtype_raw, refresh.afi(), refresh.safi()) {
            (0, Some(Afi::Ipv4), Some(Safi::Unicast)) => PeerMessage::Refresh(Family::V4),
            (0, Some(Afi::Ipv6), Some(Safi::Unicast)) => PeerMessage::Refresh(Family::V6),
            _ => PeerMessage::RefreshOther,
        },
        other => {
            let text = format!("the message type is not supported: {other}");
            return Err(Notification::new(NotificationCode::MessageHeader, 3, text));
        }
    }))
}

fn hello(open: &OpenMessage) -> Open {
    let can = |wanted: Afi| {
        let is_wanted = |c: &Capability| matches!(c, Capability::MultiProtocol { afi, safi: Safi::Unicast } if *afi == wanted);
        open.capabilities.iter().any(is_wanted)
    };
    // A peer that lists no family supports IPv4 unicast (RFC 4760 section 8).
    let names_none = !open.capabilities.iter().any(|c| matches!(c, Capability::MultiProtocol { .. }));
    Open {
        asn: open.four_byte_as(),
        router_id: open.bgp_identifier,
        hold_s: open.hold_time,
        is_four_octet: open.capabilities.iter().any(|c| matches!(c, Capability::FourOctetAs { .. })),
        v4: can(Afi::Ipv4) || names_none,
        v6: can(Afi::Ipv6),
    }
}

/// The OPEN of this node.
///
/// Graceful restart (RFC 4724) is left out on purpose: with it a router would keep the routes of a dead node.
pub fn open(asn: u32, router_id: Ipv4Addr, hold_s: u16, families: &[Family]) -> Result<Bytes, EncodeError> {
    let mut capabilities: Vec<Capability> = (families.iter())
        .map(|family| {
            let afi = if *family == Family::V4 { Afi::Ipv4 } else { Afi::Ipv6 };
            Capability::MultiProtocol { afi, safi: Safi::Unicast }
        })
        .collect();
    capabilities.extend([Capability::RouteRefresh, Capability::FourOctetAs { asn }]);
    encode(&Message::Open(OpenMessage {
        version: 4,
        my_as: u16::try_from(asn).unwrap_or(AS_TRANS as u16),
        hold_time: hold_s,
        bgp_identifier: router_id,
        capabilities,
    }))
}

pub fn keepalive() -> Result<Bytes, EncodeError> {
    encode(&Message::Keepalive)
}

pub fn notify(fault: &Notification) -> Result<Bytes, EncodeError> {
    let code = NotificationCode::from_u8(fault.code);
    encode(&Message::Notification(NotificationMessage::new(code, fault.subcode, fault.data.clone())))
}

/// How UPDATEs are encoded for one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateOptions {
    /// The node's AS number.
    pub asn: u32,
    /// The peer is of the same AS.
    pub is_internal: bool,
    /// The peer understands AS numbers of four octets.
    pub is_four_octet: bool,
    /// `None` if IPv4 prefixes are not advertised.
    pub next_hop_v4: Option<Ipv4Addr>,
    /// `None` if IPv6 prefixes are not advertised.
    pub next_hop_v6: Option<Ipv6Addr>,
}

impl UpdateOptions {
    /// Whether this family is advertised.
    pub fn advertises(&self, family: Family) -> bool {
        match family {
            Family::V4 => self.next_hop_v4.is_some(),
            Family::V6 => self.next_hop_v6.is_some(),
        }
    }

    /// UPDATEs that announce `prefixes`, which share one family and `attributes`. A route that was announced
    /// before is replaced, without being withdrawn in between (RFC 4271 section 3.1).
    pub fn announce(&self, prefixes: &[Prefix], attributes: &Attributes) -> Result<Vec<Bytes>, EncodeError> {
        let mut said = Vec::new();
        for prefixes in prefixes.chunks(PREFIXES_PER_MESSAGE) {
            let (v4, v6) = sorted(prefixes);
            let mut path = self.path(attributes);
            match (self.next_hop_v4, self.next_hop_v6) {
                (Some(next_hop), _) if !v4.is_empty() => path.push(PathAttribute::NextHop(next_hop)),
                (_, Some(next_hop)) if !v6.is_empty() => path.insert(0, reach(next_hop, v6)),
                _ => continue,
            }
            said.push(self.update(&v4, &[], &path)?);
        }
        Ok(said)
    }

    /// UPDATEs that withdraw `prefixes`, which share one family.
    pub fn withdraw(&self, prefixes: &[Prefix]) -> Result<Vec<Bytes>, EncodeError> {
        let mut said = Vec::new();
        for prefixes in prefixes.chunks(PREFIXES_PER_MESSAGE) {
            let (v4, v6) = sorted(prefixes);
            let path = if v6.is_empty() { Vec::new() } else { vec![unreach(v6)] };
            said.push(self.update(&[], &v4, &path)?);
        }
        Ok(said)
    }

    fn update(
        &self,
        announced: &[Ipv4NlriEntry],
        withdrawn: &[Ipv4NlriEntry],
        path: &[PathAttribute],
    ) -> Result<Bytes, EncodeError> {
        let body = Ipv4UnicastMode::Body;
        let update = UpdateMessage::try_build(announced, withdrawn, path, self.is_four_octet, false, body)?;
        encode(&Message::Update(update))
    }

    /// All attributes but the next hop.
    fn path(&self, attributes: &Attributes) -> Vec<PathAttribute> {
        let origin = match attributes.origin {
            Origin::Igp => rustbgpd_wire::Origin::Igp,
            Origin::Egp => rustbgpd_wire::Origin::Egp,
            Origin::Incomplete => rustbgpd_wire::Origin::Incomplete,
        };
        // Inside the AS the path is empty: a router that found its own AS in it would take the route for a loop.
        let times = if self.is_internal { 0 } else { 1 + usize::from(attributes.prepends.min(PREPENDS_MAX)) };
        let segments =
            if times == 0 { vec![] } else { vec![AsPathSegment::AsSequence(vec![self.asn; times])] };
        let mut path = vec![PathAttribute::Origin(origin), PathAttribute::AsPath(AsPath { segments })];
        path.push(PathAttribute::Med(attributes.med));
        if self.is_internal {
            path.push(PathAttribute::LocalPref(attributes.local_preference));
        }
        if !attributes.communities.is_empty() {
            let communities = attributes.communities.iter().take(COMMUNITIES_MAX);
            let communities = communities.map(|c| (u32::from(c.0) << 16) | u32::from(c.1)).collect();
            path.push(PathAttribute::Communities(communities));
        }
        if !attributes.large_communities.is_empty() {
            let communities = attributes.large_communities.iter().take(COMMUNITIES_MAX);
            let communities = communities.map(|c| LargeCommunity::new(c.0, c.1, c.2)).collect();
            path.push(PathAttribute::LargeCommunities(communities));
        }
        path
    }
}

fn sorted(prefixes: &[Prefix]) -> (Vec<Ipv4NlriEntry>, Vec<NlriEntry>) {
    let (mut v4, mut v6) = (Vec::new(), Vec::new());
    for prefix in prefixes {
        match prefix {
            Prefix::V4(net) => {
                v4.push(Ipv4NlriEntry {
                    path_id: 0,
                    prefix: Ipv4Prefix::new(net.network(), net.prefix_len()),
                });
            }
            Prefix::V6(net) => {
                let prefix = WirePrefix::V6(Ipv6Prefix::new(net.network(), net.prefix_len()));
                v6.push(NlriEntry { path_id: 0, prefix });
            }
        }
    }
    (v4, v6)
}

fn reach(next_hop: Ipv6Addr, announced: Vec<NlriEntry>) -> PathAttribute {
    PathAttribute::MpReachNlri(Box::new(MpReachNlri {
        afi: Afi::Ipv6,
        safi: Safi::Unicast,
        next_hop: next_hop.into(),
        link_local_next_hop: None,
        announced,
        flowspec_announced: Vec::new(),
        evpn_announced: Vec::new(),
        bgpls_announced: Vec::new(),
        vpn_announced: Vec::new(),
        labeled_announced: Vec::new(),
        rtc_announced: Vec::new(),
    }))
}

fn unreach(withdrawn: Vec<NlriEntry>) -> PathAttribute {
    PathAttribute::MpUnreachNlri(Box::new(MpUnreachNlri {
        afi: Afi::Ipv6,
        safi: Safi::Unicast,
        withdrawn,
        flowspec_withdrawn: Vec::new(),
        evpn_withdrawn: Vec::new(),
        bgpls_withdrawn: Vec::new(),
        vpn_withdrawn: Vec::new(),
        labeled_withdrawn: Vec::new(),
        rtc_withdrawn: Vec::new(),
    }))
}

fn encode(message: &Message) -> Result<Bytes, EncodeError> {
    encode_message(message).map(BytesMut::freeze)
}

#[cfg(test)]
mod tests;
