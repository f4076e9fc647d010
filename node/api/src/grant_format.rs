//! The stored form of a grant: JSON with a version and the grant's parts.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored<Parts> {
    version: u32,
    parts: Parts,
}

pub fn encode(parts: &impl Serialize) -> String {
    serde_json::to_string(&Stored { version: VERSION, parts }).expect("all keys are texts")
}

/// Reads the parts that `Parts` has fields for. Another version gives `None`, since its parts may mean something else.
pub fn decode<Parts: DeserializeOwned>(text: &str) -> Option<Parts> {
    match serde_json::from_str(text) {
        Ok(Stored { version: VERSION, parts }) => Some(parts),
        _ => None,
    }
}
