//! DNS zones, and the reasons for the PoP that a client gets.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::settings::SettingsChange;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ZonesReport {
    pub zones: Vec<ZoneStatus>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ZoneStatus {
    pub name: String,
    /// The NS and glue records for the parent zone, as lines of a zone file.
    pub delegation: Vec<String>,
    /// CNAME records that lead hosts of services into the zone; at most 20. A host whose certificate comes first has none.
    pub aliases: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ZoneChange {
    #[serde(flatten)]
    pub change: SettingsChange,
    /// It is empty if this node does not serve the zone.
    pub zones: Vec<ZoneStatus>,
}

/// The usual answer for a client, apart from trials and other CDNs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DnsExplanation")]
#[non_exhaustive]
pub struct Explanation {
    /// The choice and its reason, in sentences.
    pub summary: String,
    /// The part of the address that counts.
    pub client: String,
    /// Its latitude and longitude by the GeoIP files.
    pub location: Option<(f64, f64)>,
    /// The chosen PoP, unless none is available.
    pub pop: Option<String>,
    /// `prefix`, `round_trip`, `distance`, `weight` or `overflow`, if a PoP is available.
    pub reason: Option<String>,
    /// The network that shares this choice.
    pub scope: String,
    /// The available PoPs in the client's order, and then the others.
    pub pops: Vec<Candidate>,
}

/// A PoP, as seen from one client.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DnsCandidate")]
#[non_exhaustive]
pub struct Candidate {
    /// Its name, with its region.
    pub name: String,
    /// Its addresses of both families.
    pub addresses: Vec<IpAddr>,
    /// The longest of its `clients` that matches.
    pub prefix: Option<String>,
    /// The median of the latest round trips from the client's network.
    pub rtt_ms: Option<u16>,
    /// The number of those round trips.
    pub samples: u8,
    /// It needs the locations of both the client and the PoP.
    pub distance_km: Option<u32>,
    /// Whether it is healthy, and has an address of the family.
    pub is_available: bool,
    /// The reason for its weight, or why it is not available.
    pub state: String,
}
