//! A WebAuthn authenticator with one Ed25519 passkey for `localhost`, and the browser's part of its ceremonies.

use anyhow::Result;
use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{Ed25519KeyPair, KeyPair},
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};

pub(super) const HOST: &str = "localhost";
pub(super) const ORIGIN: &str = "http://localhost";

const USER_PRESENT_AND_VERIFIED: u8 = 0x05;
const HAS_CREDENTIAL: u8 = 0x40;
const ID_BYTES: u16 = 16;
const UNKNOWN_MODEL: [u8; 16] = [0; 16];
/// The CBOR of `{kty: OKP, alg: EdDSA, crv: Ed25519, x: ...}`, up to the 32 bytes of the key.
const COSE_KEY_START: &[u8] = b"\xa4\x01\x01\x03\x27\x20\x06\x21\x58\x20";
/// The CBOR of `{fmt: "none", attStmt: {}, authData: ...}`, up to the one byte with the length of the data.
const ATTESTATION_START: &[u8] = b"\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData\x58";

pub(super) struct Authenticator {
    id: [u8; ID_BYTES as usize],
    key: Ed25519KeyPair,
}

impl Authenticator {
    pub fn new() -> Result<Self> {
        Ok(Self { id: rand::random(), key: Ed25519KeyPair::generate()? })
    }

    /// The result of `navigator.credentials.create` for these options.
    pub fn create(&self, options: &Value) -> Result<Value> {
        let mut data = authenticator_data(USER_PRESENT_AND_VERIFIED | HAS_CREDENTIAL);
        data.extend(UNKNOWN_MODEL);
        data.extend(ID_BYTES.to_be_bytes());
        data.extend(self.id);
        data.extend(COSE_KEY_START);
        data.extend(self.key.public_key().as_ref());
        let attestation = [ATTESTATION_START, &[u8::try_from(data.len())?], &data].concat();
        let response = json!({
            "clientDataJSON": encode(client_data("webauthn.create", options)),
            "attestationObject": encode(attestation),
        });
        Ok(json!({ "rawId": encode(self.id), "response": response }))
    }

    /// The result of `navigator.credentials.get` for these options.
    pub fn get(&self, options: &Value) -> Value {
        let data = authenticator_data(USER_PRESENT_AND_VERIFIED);
        let client = client_data("webauthn.get", options);
        let signature = self.key.sign(&[&data[..], digest(&SHA256, client.as_bytes()).as_ref()].concat());
        let response = json!({
            "clientDataJSON": encode(client),
            "authenticatorData": encode(data),
            "signature": encode(signature),
        });
        json!({ "rawId": encode(self.id), "response": response })
    }
}

/// The counter of signatures stays zero, as that of a synced passkey does.
fn authenticator_data(flags: u8) -> Vec<u8> {
    [digest(&SHA256, HOST.as_bytes()).as_ref(), &[flags], &0_u32.to_be_bytes()].concat()
}

fn client_data(ceremony: &str, options: &Value) -> String {
    json!({ "type": ceremony, "challenge": options["challenge"], "origin": ORIGIN }).to_string()
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}
