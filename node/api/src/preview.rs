//! What a purge would remove.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::mesh::Missing;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PurgePreview {
    pub service: String,
    pub soft: bool,
    /// The different responses that match. Each variant is one.
    pub objects: u64,
    /// Their copies at all nodes.
    pub copies: u64,
    /// The body bytes of all copies.
    pub bytes: u64,
    /// Whether any figure comes from a sample.
    pub estimated: bool,
    pub origin: OriginLoad,
    pub nodes: Vec<NodePreview>,
    /// The nodes that are not counted.
    pub missing: Vec<Missing>,
}

/// The load that follows a purge.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OriginLoad {
    /// The fetches if clients request every object again: one for each region that has it.
    pub requests: u64,
    /// Their body bytes. After a soft purge, only objects that have changed are sent.
    pub bytes: u64,
    /// The service's requests to its origins in the last minute.
    pub requests_per_second_now: f64,
    /// The service's hits in the last minute. The fetches come at most at this rate.
    pub hits_per_second_now: f64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodePreview {
    pub node: String,
    pub copies: u64,
    pub bytes: u64,
    /// The share of its cache that the node read, from 0 to 1.
    pub share_read: f64,
}

impl PurgePreview {
    /// Adds the preview of another part of a long list.
    pub fn add(&mut self, other: Self) {
        if self.service.split(", ").all(|known| known != other.service) {
            self.service = format!("{}, {}", self.service, other.service);
            self.origin.requests_per_second_now += other.origin.requests_per_second_now;
            self.origin.hits_per_second_now += other.origin.hits_per_second_now;
        }
        self.objects += other.objects;
        self.copies += other.copies;
        self.bytes += other.bytes;
        self.estimated |= other.estimated;
        self.origin.requests += other.origin.requests;
        self.origin.bytes += other.origin.bytes;
        for node in other.nodes {
            match self.nodes.iter_mut().find(|known| known.node == node.node) {
                Some(known) => {
                    (known.copies, known.bytes) = (known.copies + node.copies, known.bytes + node.bytes)
                }
                None => self.nodes.push(node),
            }
        }
        self.missing.retain(|known| other.missing.iter().all(|one| one.node != known.node));
        self.missing.extend(other.missing);
    }
}
