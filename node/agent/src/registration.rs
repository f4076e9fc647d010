//! A connector's record in the catalog, and its token. Each holds one secret key, and the public half of the other's.
//!
//! The mesh is recognised by a key of the record, and not by those of its nodes. So a token outlasts all nodes, the step from one
//! node to a cluster, and a restore.

use std::{fmt, str::FromStr};

use libp2p_identity::Keypair;
use serde::{Deserialize, Serialize};
use starling_portable::token_text::{self, Unreadable};
use starling_proto::{
    NodeId, UnixMs,
    purge::{Catalog, kinds::CONNECTOR},
};

pub const CONNECTORS_MAX: usize = 4_096;

const RECORD_VERSION: u8 = 1;
const PREFIX: &str = "starling-connector-";

/// The value of a record, in JSON. The record's key is the connector's name, and its deletion revokes the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    version: u8,
    pub services: Vec<String>,
    pub created_ms: UnixMs,
    /// The public key of the token, in hexadecimal.
    pub key: String,
    /// The secret with which nodes prove that they belong to the mesh, in hexadecimal.
    mesh_seed: String,
}

/// What an operator carries to the origin's machine.
#[derive(Clone, Serialize, Deserialize)]
pub struct Token {
    pub name: String,
    seed: [u8; 32],
    mesh_key: NodeId,
    /// Where some nodes listened when it was made, as `HOST:PORT`.
    pub addresses: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a token of `starling connectors create`, which begins with {PREFIX}")]
    Prefix,
    #[error("the token is incomplete or damaged: copy all of it")]
    Damaged,
    #[error("a later release made this token: install that release here")]
    Later,
}

impl Registration {
    /// Makes the keys of a new connector.
    pub fn issue(name: &str, services: Vec<String>, addresses: Vec<String>, now: UnixMs) -> (Self, Token) {
        let seed: [u8; 32] = rand::random();
        let mesh_seed: [u8; 32] = rand::random();
        let registration = Self {
            version: RECORD_VERSION,
            services,
            created_ms: now,
            key: hex::encode(public_key_of(seed).as_bytes()),
            mesh_seed: hex::encode(mesh_seed),
        };
        (registration, Token { name: name.to_owned(), seed, mesh_key: public_key_of(mesh_seed), addresses })
    }

    pub fn of(catalog: &Catalog, name: &str) -> Option<Self> {
        Self::parse(catalog.value(CONNECTOR.name, name)?)
    }

    /// All connectors, with their names.
    pub fn all(catalog: &Catalog) -> impl Iterator<Item = (String, Self)> {
        let records = catalog.records(CONNECTOR.name);
        records.filter_map(|record| Some((record.key.clone(), Self::parse(record.value.as_deref()?)?)))
    }

    pub fn serves(&self, service: &str) -> bool {
        self.services.iter().any(|own| own == service)
    }

    pub fn has_key(&self, key: NodeId) -> bool {
        self.key == hex::encode(key.as_bytes())
    }

    /// States that a node belongs to the mesh. It helps only the holder of that node's key.
    pub fn vouch_for(&self, node: NodeId) -> Option<Vec<u8>> {
        let seed = hex::decode(&self.mesh_seed).ok()?.try_into().ok()?;
        keypair_of(seed).sign(node.as_bytes()).ok()
    }

    /// A later version may restrict the connector in ways that this release would not enforce.
    fn parse(value: &str) -> Option<Self> {
        serde_json::from_str(value).ok().filter(|parsed: &Self| parsed.version == RECORD_VERSION)
    }
}

impl Token {
    pub fn keypair(&self) -> Keypair {
        keypair_of(self.seed)
    }

    pub fn trusts(&self, node: NodeId, proof: &[u8]) -> bool {
        self.mesh_key.public_key().is_ok_and(|key| key.verify(node.as_bytes(), proof))
    }
}

impl fmt::Display for Token {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        token_text::write(out, PREFIX, self)
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        token_text::parse(PREFIX, text).map_err(|error| match error {
            Unreadable::OtherKind => TokenError::Prefix,
            Unreadable::Damaged => TokenError::Damaged,
            Unreadable::LaterRelease => TokenError::Later,
        })
    }
}

fn keypair_of(seed: [u8; 32]) -> Keypair {
    Keypair::ed25519_from_bytes(seed).expect("any 32 bytes are a secret key")
}

fn public_key_of(seed: [u8; 32]) -> NodeId {
    NodeId::of(&keypair_of(seed).public()).expect("it is an ed25519 key")
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: &str = r#"{"version": 1, "services": ["wiki"], "created_ms": 7,
        "key": "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c",
        "mesh_seed": "0202020202020202020202020202020202020202020202020202020202020202"}"#;
    const TOKEN: &str = "starling-connector-AQZvZmZpY2UBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQ
        EBAYE5dw6ofRdfVqNUZsNMfszLjYqRtO43ol32D1uPybOUAQ8yMDMuMC4xMTMuMTo0NDM";

    #[test]
    fn a_record_and_a_token_of_version_1_recognise_each_other_and_nobody_else() {
        let record = Registration::parse(RECORD).unwrap();
        let token: Token = TOKEN.parse().unwrap();
        assert_eq!([&token.name, &token.addresses[0]], ["office", "203.0.113.1:443"]);
        let [node, stranger] = [[3; 32], [4; 32]].map(public_key_of);
        assert!(record.has_key(public_key_of(token.seed)) && !record.has_key(stranger));

        let proof = record.vouch_for(node).unwrap();
        assert!(token.trusts(node, &proof) && !token.trusts(stranger, &proof));
        let (of_other_mesh, _) = Registration::issue("office", Vec::new(), Vec::new(), 0);
        assert!(!token.trusts(node, &of_other_mesh.vouch_for(node).unwrap()));
    }

    #[test]
    fn a_record_of_a_later_version_admits_nobody() {
        assert!(Registration::parse(&RECORD.replace(r#""version": 1"#, r#""version": 2"#)).is_none());
    }
}
