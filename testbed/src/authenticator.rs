//! A WebAuthn authenticator with one Ed25519 passkey, and the browser's part of its ceremonies.

use anyhow::Result;
use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{Ed25519KeyPair, KeyPair},
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};

pub(crate) const HOST: &str = "localhost";
pub(crate) const ORIGIN: &str = "http://localhost";

pub const USER_PRESENT: u8 = 0x01;
pub const USER_VERIFIED: u8 = 0x04;
const HAS_CREDENTIAL: u8 = 0x40;
const UNKNOWN_MODEL: [u8; 16] = [0; 16];
/// The CBOR of `{kty: OKP, alg: EdDSA, crv: Ed25519, x: ...}`, up to the 32 bytes of the key.
const COSE_KEY_START: &[u8] = b"\xa4\x01\x01\x03\x27\x20\x06\x21\x58\x20";
/// The CBOR of `{fmt: "none", attStmt: {}, authData: ...}`, up to the one byte with the length of the data.
const ATTESTATION_START: &[u8] = b"\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData\x58";

pub struct Authenticator {
    pub id: Vec<u8>,
    /// The secret key.
    pub seed: [u8; 32],
    /// The name that the passkey belongs to.
    pub host: &'static str,
    /// The origin of the page, as the browser reports it.
    pub origin: &'static str,
    pub flags: u8,
    /// The number of signatures so far. That of a synced passkey stays zero.
    pub counter: u32,
}

impl Authenticator {
    /// A new passkey for `localhost`, whose user is verified.
    pub fn random() -> Self {
        Self {
            id: rand::random::<[u8; 16]>().to_vec(),
            seed: rand::random(),
            host: HOST,
            origin: ORIGIN,
            flags: USER_PRESENT | USER_VERIFIED,
            counter: 0,
        }
    }

    /// The result of `navigator.credentials.create` for these options.
    pub fn create(&self, options: &Value) -> Result<Value> {
        let mut data = self.authenticator_data(self.flags | HAS_CREDENTIAL);
        data.extend(UNKNOWN_MODEL);
        data.extend(u16::try_from(self.id.len())?.to_be_bytes());
        data.extend(&self.id);
        data.extend(COSE_KEY_START);
        data.extend(self.key().public_key().as_ref());
        let attestation = [ATTESTATION_START, &[u8::try_from(data.len())?], &data].concat();
        let response = json!({
            "clientDataJSON": encode(self.client_data("webauthn.create", options)),
            "attestationObject": encode(attestation),
        });
        Ok(json!({ "rawId": encode(&self.id), "response": response }))
    }

    /// The result of `navigator.credentials.get` for these options.
    pub fn get(&self, options: &Value) -> Value {
        let data = self.authenticator_data(self.flags);
        let client = self.client_data("webauthn.get", options);
        let signature = self.key().sign(&[&data[..], digest(&SHA256, client.as_bytes()).as_ref()].concat());
        let response = json!({
            "clientDataJSON": encode(client),
            "authenticatorData": encode(data),
            "signature": encode(signature),
        });
        json!({ "rawId": encode(&self.id), "response": response })
    }

    fn key(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&self.seed).expect("any 32 bytes are a secret key")
    }

    fn authenticator_data(&self, flags: u8) -> Vec<u8> {
        [digest(&SHA256, self.host.as_bytes()).as_ref(), &[flags], &self.counter.to_be_bytes()].concat()
    }

    fn client_data(&self, ceremony: &str, options: &Value) -> String {
        json!({ "type": ceremony, "challenge": options["challenge"], "origin": self.origin }).to_string()
    }
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}
