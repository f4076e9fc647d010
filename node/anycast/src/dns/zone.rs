//! The zones and their names, made from the settings.

use std::collections::HashMap;

use hickory_proto::{
    ProtoError,
    rr::{
        Name, RData, Record, RecordType,
        rdata::{
            A, AAAA, HTTPS, NS, SOA, SVCB,
            svcb::{Alpn, SvcParamKey, SvcParamValue},
        },
    },
};

use super::{
    records,
    settings::{NameserverSettings, Settings, ZoneSettings},
};

/// The SOA refresh interval, in seconds (RFC 1912 section 2.2). There are no secondaries to use it.
const REFRESH_S: i32 = 3600;
const RETRY_S: i32 = 600;
const EXPIRE_S: i32 = 604_800;
/// RFC 2181 section 8.
pub(super) const TTL_MAX_S: u32 = i32::MAX as u32;

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("dns.{key}: {message}")]
pub struct SettingsError {
    /// The key, with the path to it: `zones[0].names[1]`.
    pub key: String,
    /// The value found and what was expected.
    pub message: String,
}

impl SettingsError {
    pub(super) fn new(key: impl Into<String>, message: impl Into<String>) -> Self {
        Self { key: key.into(), message: message.into() }
    }
}

/// All zones, the longest names first.
pub(super) struct Zones(Vec<Zone>);

/// A zone, ready to answer.
pub(super) struct Zone {
    pub(super) apex: Name,
    pub(super) soa: Record,
    /// The SOA record as it stands in negative answers (RFC 2308 section 3).
    pub(super) negative_soa: Record,
    pub(super) nameservers: Vec<Record>,
    /// Addresses of the name servers in the zone.
    pub(super) glue: Vec<Record>,
    pub(super) ttl_s: u32,
    pub(super) zone_ttl_s: u32,
    pub(super) fallback: Option<Name>,
    pub(super) pops_max: usize,
    pub(super) addresses_max: usize,
    pub(super) https: Option<RData>,
    names: Nodes,
    /// Labels of the deepest name.
    labels_max: usize,
    /// Most zones have none, and the search for one is an eighth of an answer.
    has_delegation: bool,
}

/// The data at a name. It is empty for an empty non-terminal (RFC 8020).
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    /// Leads to the PoPs.
    pub(super) is_service: bool,
    /// Static records, including a name server's addresses.
    pub(super) records: Vec<RecordData>,
}

/// A record without its name.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RecordData {
    pub(super) ttl_s: u32,
    pub(super) data: RData,
}

impl Node {
    /// Its records of one type.
    pub(super) fn of_type(&self, kind: RecordType) -> impl Iterator<Item = &RecordData> {
        self.records.iter().filter(move |kept| kept.data.record_type() == kind)
    }
}

impl Zones {
    pub(super) fn new(settings: &Settings) -> Result<Self, SettingsError> {
        let mut zones: Vec<Zone> = Vec::new();
        for (index, zone) in settings.zones.iter().enumerate() {
            let key = |key: &str| format!("zones[{index}].{key}");
            let zone = Zone::new(zone, &key)?;
            if zones.iter().any(|other| other.apex == zone.apex) {
                return Err(SettingsError::new(key("name"), format!("{} is listed twice", zone.apex)));
            }
            zones.push(zone);
        }
        for (index, zone) in zones.iter().enumerate() {
            let inside = |name: &&Name| zones.iter().any(|zone| zone.apex.zone_of(name));
            if let Some(fallback) = zone.fallback.as_ref().filter(inside) {
                let message = format!(
                    "{fallback} is in a zone of this server, which has no answer when the fallback is \
                 needed"
                );
                // `zones` is still in the order of the settings.
                return Err(SettingsError::new(format!("zones[{index}].fallback"), message));
            }
        }
        zones.sort_by_key(|zone| std::cmp::Reverse(labels(&zone.apex)));
        Ok(Self(zones))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The closest zone of ours that a zone lies in.
    pub(super) fn above(&self, zone: &Zone) -> Option<&Zone> {
        self.0.iter().find(|above| above.apex != zone.apex && above.apex.zone_of(&zone.apex))
    }

    pub(super) fn first(&self) -> Option<&Zone> {
        self.0.first()
    }

    /// The closest zone that a name is in.
    pub(super) fn find(&self, name: &Name) -> Option<&Zone> {
        self.0.iter().find(|zone| zone.apex.zone_of(name))
    }
}

impl Zone {
    fn new(settings: &ZoneSettings, key: &dyn Fn(&str) -> String) -> Result<Self, SettingsError> {
        let apex = absolute(&settings.name).map_err(|error| bad_name(key("name"), &settings.name, &error))?;
        if apex.is_root() || apex.is_wildcard() {
            return Err(SettingsError::new(key("name"), format!("{apex} cannot be served as a zone")));
        }
        for (name, ttl_s) in [
            ("ttl_s", settings.ttl_s),
            ("zone_ttl_s", settings.zone_ttl_s),
            ("negative_ttl_s", settings.negative_ttl_s),
        ] {
            if ttl_s > TTL_MAX_S {
                return Err(SettingsError::new(key(name), format!("the TTL must be at most {TTL_MAX_S}")));
            }
        }
        for (name, count) in [("pops_max", settings.pops_max), ("addresses_max", settings.addresses_max)] {
            if !(1..=32).contains(&count) {
                return Err(SettingsError::new(key(name), format!("{count} is not between 1 and 32")));
            }
        }
        let mut nodes = Nodes { apex: apex.clone(), nodes: HashMap::from([(apex.clone(), Node::default())]) };
        let (nameservers, glue) = nameservers(settings, &mut nodes, key)?;
        for (index, text) in settings.names.iter().enumerate() {
            let key = key(&format!("names[{index}]"));
            let name = relative(text, &apex).map_err(|error| bad_name(key.clone(), text, &error))?;
            let node = nodes.insert(name).map_err(|message| SettingsError::new(key.clone(), message))?;
            if !node.records.is_empty() {
                return Err(SettingsError::new(key, format!("{text} is a name server")));
            }
            node.is_service = true;
        }
        records::add(settings, &mut nodes, key)?;
        let contact = match settings.contact.as_str() {
            "" => relative("hostmaster", &apex),
            text => absolute(text),
        };
        let contact = contact.map_err(|error| bad_name(key("contact"), &settings.contact, &error))?;
        let fallback = settings
            .fallback
            .as_deref()
            .map(|text| absolute(text).map_err(|error| bad_name(key("fallback"), text, &error)));
        let primary = match nameservers.first().map(|record| &record.data) {
            Some(RData::NS(NS(name))) => name.clone(),
            _ => apex.clone(),
        };
        let soa = SOA::new(
            primary,
            contact,
            settings.serial,
            REFRESH_S,
            RETRY_S,
            EXPIRE_S,
            settings.negative_ttl_s,
        );
        let soa = Record::from_rdata(apex.clone(), settings.zone_ttl_s, RData::SOA(soa));
        let mut negative_soa = soa.clone();
        negative_soa.ttl = settings.negative_ttl_s.min(settings.zone_ttl_s);
        let has_delegation = nodes.nodes.values().any(|node| node.of_type(RecordType::NS).next().is_some());
        let labels_max = nodes.nodes.keys().map(labels).max().unwrap_or_default();
        Ok(Self {
            soa,
            negative_soa,
            nameservers,
            glue,
            ttl_s: settings.ttl_s,
            zone_ttl_s: settings.zone_ttl_s,
            fallback: fallback.transpose()?,
            pops_max: settings.pops_max,
            addresses_max: settings.addresses_max,
            https: https(settings, key)?,
            names: nodes,
            labels_max,
            has_delegation,
            apex,
        })
    }

    /// Returns the delegation at or above this name, with its NS and glue records.
    pub(super) fn referral(&self, name: &Name) -> Option<(Name, Vec<Record>, Vec<Record>)> {
        if !self.has_delegation {
            return None;
        }
        let cut = self.names.cut(name)?;
        let (mut servers, mut glue) = (Vec::new(), Vec::new());
        for kept in self.names.nodes.get(&cut)?.of_type(RecordType::NS) {
            servers.push(Record::from_rdata(cut.clone(), kept.ttl_s, kept.data.clone()));
            let RData::NS(NS(server)) = &kept.data else { continue };
            let addresses = self.names.nodes.get(server).into_iter().flat_map(|node| &node.records);
            let addresses = addresses.filter(|kept| matches!(kept.data, RData::A(_) | RData::AAAA(_)));
            glue.extend(
                addresses.map(|kept| Record::from_rdata(server.clone(), kept.ttl_s, kept.data.clone())),
            );
        }
        Some((cut, servers, glue))
    }

    /// Looks up a name in this zone, including wildcards (RFC 4592 section 3.3.1).
    pub(super) fn node(&self, name: &Name) -> Option<&Node> {
        if let Some(node) = self.names.nodes.get(name) {
            return Some(node);
        }
        let above = labels(name).saturating_sub(1).min(self.labels_max);
        let encloser = (labels(&self.apex)..=above)
            .rev()
            .map(|count| name.trim_to(count))
            .find(|name| self.names.nodes.contains_key(name))?;
        // Too long a name cannot be in the map.
        self.names.nodes.get(&encloser.prepend_label("*").ok()?)
    }
}

/// The names of a zone.
pub(super) struct Nodes {
    pub(super) apex: Name,
    nodes: HashMap<Name, Node>,
}

impl Nodes {
    /// Makes a name, and those between it and the zone.
    pub(super) fn insert(&mut self, name: Name) -> Result<&mut Node, String> {
        if !self.apex.zone_of(&name) {
            return Err(format!("{name} is not in {}", self.apex));
        }
        for count in labels(&self.apex)..labels(&name) {
            self.nodes.entry(name.trim_to(count)).or_default();
        }
        Ok(self.nodes.entry(name).or_default())
    }

    /// The highest name at or above this one that has name servers of its own.
    pub(super) fn cut(&self, name: &Name) -> Option<Name> {
        let above = (labels(&self.apex) + 1..=labels(name)).map(|count| name.trim_to(count));
        let is_cut = |name: &Name| {
            self.nodes.get(name).is_some_and(|node| node.of_type(RecordType::NS).next().is_some())
        };
        above.take_while(|name| self.nodes.contains_key(name)).find(is_cut)
    }
}

fn nameservers(
    settings: &ZoneSettings,
    nodes: &mut Nodes,
    key: &dyn Fn(&str) -> String,
) -> Result<(Vec<Record>, Vec<Record>), SettingsError> {
    if settings.nameservers.is_empty() {
        return Err(SettingsError::new(key("nameservers"), "a zone needs at least one name server"));
    }
    let (mut records, mut glue) = (Vec::new(), Vec::new());
    for (index, NameserverSettings { name: text, addresses }) in settings.nameservers.iter().enumerate() {
        let key = |name: &str| key(&format!("nameservers[{index}].{name}"));
        let name = absolute(text).map_err(|error| bad_name(key("name"), text, &error))?;
        records.push(Record::from_rdata(
            nodes.apex.clone(),
            settings.zone_ttl_s,
            RData::NS(NS(name.clone())),
        ));
        if !nodes.apex.zone_of(&name) {
            // A relative name such as `ns1` would name a nonexistent server.
            if labels(&name) < 2 || !addresses.is_empty() {
                let message = format!(
                    "{name} is not in {}, so it cannot have addresses here; write a name in the zone in \
                     full: ns1.{0}",
                    nodes.apex
                );
                return Err(SettingsError::new(key("name"), message));
            }
            continue;
        }
        if addresses.is_empty() {
            let message = format!("{name} is inside the zone, so it needs addresses");
            return Err(SettingsError::new(key("addresses"), message));
        }
        let host: Vec<RData> = addresses.iter().copied().map(address).collect();
        let of = |data: &RData| Record::from_rdata(name.clone(), settings.zone_ttl_s, data.clone());
        glue.extend(host.iter().map(of));
        let kept = host.into_iter().map(|data| RecordData { ttl_s: settings.zone_ttl_s, data });
        let node = nodes.insert(name).map_err(|message| SettingsError::new(key("name"), message))?;
        node.records = kept.collect();
    }
    Ok((records, glue))
}

fn https(settings: &ZoneSettings, key: &dyn Fn(&str) -> String) -> Result<Option<RData>, SettingsError> {
    if settings.alpn.is_empty() {
        return Ok(None);
    }
    if settings.alpn.iter().any(|id| !(1..=255).contains(&id.len())) {
        return Err(SettingsError::new(key("alpn"), "a protocol has 1 to 255 letters"));
    }
    let alpn = (SvcParamKey::Alpn, SvcParamValue::Alpn(Alpn(settings.alpn.clone())));
    // The name itself is the target: `.` (RFC 9460 section 2.5.2).
    Ok(Some(RData::HTTPS(HTTPS(SVCB::new(1, Name::root(), vec![alpn])))))
}

/// An address as a record's data.
pub(super) fn address(address: std::net::IpAddr) -> RData {
    match address {
        std::net::IpAddr::V4(v4) => RData::A(A(v4)),
        std::net::IpAddr::V6(v6) => RData::AAAA(AAAA(v6)),
    }
}

/// Labels of a name; hickory's own count leaves out a `*`.
pub(super) fn labels(name: &Name) -> usize {
    name.iter().count()
}

fn absolute(text: &str) -> Result<Name, ProtoError> {
    if text.is_empty() {
        return Err(ProtoError::Message("empty"));
    }
    let mut name = Name::from_ascii(text)?;
    name.set_fqdn(true);
    Ok(name)
}

pub(super) fn relative(text: &str, apex: &Name) -> Result<Name, ProtoError> {
    match text {
        "@" => Ok(apex.clone()),
        text if text.ends_with('.') => absolute(text),
        text => absolute(text)?.append_domain(apex),
    }
}

pub(super) fn bad_name(key: String, text: &str, error: &ProtoError) -> SettingsError {
    SettingsError::new(key, format!("{text:?} is not a name: {error}"))
}
