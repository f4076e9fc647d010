//! The keys of `[dns]`.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use starling_proto::{settings::Section, traffic};

starling_proto::settings! {
    /// With this section, the node is an [authoritative name server](routing.md) that sends each client to the best
    /// PoP.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The server listens on these addresses, on UDP and TCP. A reply leaves from the address that received the
        /// query, also on `0.0.0.0` and `[::]`.
        listen: Vec<SocketAddr> = address().list().shown("the node's public addresses, at `port`"),
        /// Each address has this many UDP sockets; 0 means one per core.
        udp_sockets: usize = number(0..=256).default(0),
        /// No UDP reply is larger. The default passes everywhere unfragmented, and the maximum passes Ethernet over
        /// IPv6 (RFC 9715 section 3.1).
        udp_bytes_max: u16 = bytes(512..=1452).default(1232),
        /// This many bits of a client's IPv4 address decide its PoP. Longer client subnets are truncated.
        client_bits_v4: u8 = number(1..=32).default(24),
        /// This many bits of a client's IPv6 address decide its PoP.
        client_bits_v6: u8 = number(1..=128).default(56),
        /// The server supports DNS cookies (RFC 7873). A client that returns one is not rate limited.
        cookies: bool = boolean().default(true),
        /// The server reveals the node's name to `dig +nsid` (RFC 5001) and `dig CH TXT id.server` (RFC 4892).
        nsid: bool = boolean().default(false),
        zones: Vec<ZoneSettings> = tables(),
        rate: RateSettings = table(),
        tcp: TcpSettings = table(),
        /// The node's name.
        node: String = internal(String::new),
    }

    /// The server answers for these zones, at least one, and refuses queries for others.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ZoneSettings {
        /// The zone has this name, such as `"cdn.example."`.
        name: String = text().required(),
        /// These names resolve to the addresses of the PoPs. They are relative to the zone: `www`, `a.b`,
        /// `*.b`, `*` for all others, and `@` for the apex.
        names: Vec<String> = text().list_or(&["*"]),
        nameservers: Vec<NameserverSettings> = tables(),
        /// The SOA record has this mailbox, written as a name.
        contact: String = text().computed("`hostmaster` in the zone", String::new),
        /// The SOA record has this serial number.
        serial: u32 = number(..).default(1),
        /// The addresses of a PoP have this TTL. It bounds how long clients stay with a PoP that died.
        ttl_s: u32 = seconds(..).default("20s"),
        /// SOA and NS records and the addresses of name servers have this TTL.
        zone_ttl_s: u32 = seconds(..).default("1h"),
        /// Negative answers have this TTL (RFC 2308 section 5).
        negative_ttl_s: u32 = seconds(..).default("1m"),
        /// When no PoP is available, the answer is a CNAME to this name at another CDN. Without the key, and
        /// at the apex, the answer has addresses of PoPs although none is available.
        fallback: Option<String> = text().optional(),
        /// An answer names at most this many PoPs.
        pops_max: usize = number(1..=32).default(1),
        /// An answer has at most this many addresses.
        addresses_max: usize = number(1..=32).default(4),
        /// HTTPS records (RFC 9460) advertise these protocols, such as `["h3", "h2"]`. Without the key there are no
        /// such records.
        alpn: Vec<String> = text().list(),
        records: Vec<RecordSettings> = tables(),
    }

    /// These are the other records of the zone. A name that has such a record is not covered by `*` in
    /// `names`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RecordSettings {
        /// The record has this name, written as in `names`.
        name: String = text().required(),
        /// The record has this type, such as `TXT`, `MX` or `CAA`. `NS` delegates the name.
        kind as "type": String = text().required(),
        /// The data is written as in a zone file, such as `"10 mail.example.com."`. For TXT it is the text itself.
        value: String = text().required(),
        /// The record has this TTL.
        ttl_s: Option<u32> = seconds(..).optional().shown("`zone_ttl`"),
    }

    /// Without these tables, [nodes of the mesh](settings.md#dns) are the name servers. The first is the primary in the SOA
    /// record.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NameserverSettings {
        /// The server has this absolute name.
        name: String = text().required(),
        /// The server has these addresses. They are required if its name lies in the zone.
        addresses: Vec<IpAddr> = ip().list(),
    }

    /// Response rate limiting protects against reflection over UDP. It counts by *block*, the network from
    /// which a query comes. The default is enough for a resolver that asks for 400,000 client networks every
    /// 20 s. A reply above the limit has no records.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RateSettings {
        /// One block of clients gets this many replies per second; 0 means no limit.
        replies_per_second: u32 = number(..).default(20_000),
        /// A block may get this many replies at once after a pause.
        burst: u32 = number(..).default(40_000),
        /// Above the limit, one in this many queries gets an empty, truncated reply, so that a real client retries over
        /// TCP. With 0, none does.
        slip: u32 = number(..).default(1),
        /// An IPv4 block has this prefix length.
        block_bits_v4: u8 = number(1..=32).default(24),
        /// An IPv6 block has this prefix length.
        block_bits_v6: u8 = number(1..=128).default(56),
        /// These clients have no limit. Loopback never has one.
        exempt: Vec<IpNet> = network().list(),
        /// The server tracks this many blocks and evicts the least recently seen.
        blocks_max: usize = number(1..=1 << 24).default(65_536),
    }

    /// These limits apply to DNS over TCP.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TcpSettings {
        /// The server accepts this many connections at a time.
        connections_max: usize = number(1..=1 << 20).default(2000),
        /// One IPv4 address or IPv6 /64 may have this many connections.
        connections_per_address_max: usize = number(1..=1 << 20).default(100),
        /// The next complete query must arrive within this time.
        idle_timeout_ms: u64 = millis(1..=3_600_000).default("10s"),
        /// A client must read its replies within this time.
        write_timeout_ms: u64 = millis(1..=3_600_000).default("5s"),
    }
}

impl Settings {
    /// Checks the zones and the PoPs of `[anycast]`, and tells the routes whether there is a fallback.
    pub fn complete(&self, section: &Section<'_>, routes: Option<&mut traffic::Settings>) {
        // The roster supplies those that are not written.
        let mut named = self.clone();
        for zone in named.zones.iter_mut().filter(|zone| zone.nameservers.is_empty()) {
            zone.nameservers
                .push(NameserverSettings { name: "ns.invalid.".to_owned(), addresses: Vec::new() });
        }
        if let Err(error) = named.check() {
            section.problem(&error.key, error.message);
        }
        section.ensure(!self.zones.is_empty(), "zones", "there is nothing to answer for: add [[dns.zones]]");
        if self.rate.replies_per_second > 0 && self.rate.burst == 0 {
            section.problem("rate.burst", "found 0, but a rate limit needs a burst of at least 1");
        }
        let Some(routes) = routes else { return };
        routes.has_fallback = self.zones.iter().all(|zone| zone.fallback.is_some());
        for (pop, places) in &routes.places {
            for message in places.clients.iter().filter_map(|prefix| self.check_clients(prefix).err()) {
                section.problem("/anycast.pops", format!("`clients` of {pop}: {message}"));
            }
        }
    }
}

impl ZoneSettings {
    /// The name of this zone to which a host's CNAME should lead, without the last dot.
    #[doc(hidden)]
    pub fn cname_target(&self, host: &str) -> Option<String> {
        let label = host.split('.').next().filter(|label| *label != "*").unwrap_or("www");
        let name = self.names.iter().min_by_key(|name| *name == "@")?.replace('*', label);
        let target = match name.as_str() {
            "@" => self.name.clone(),
            _ if name.ends_with('.') => name,
            _ => format!("{name}.{}", self.name),
        };
        Some(target.trim_end_matches('.').to_ascii_lowercase())
    }
}
