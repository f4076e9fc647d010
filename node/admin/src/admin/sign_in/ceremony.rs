//! The state between the two requests of a ceremony. The browser carries it, sealed with the secret that all nodes have.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use http::{HeaderMap, StatusCode, header};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_base::{clock::unix_ms, secret::ClusterSecret};
use starling_proto::UnixMs;

use crate::admin::{Answer, Api, ApiError, auth::demand_same_origin, people::records::json, tokens};

pub const LIFETIME_MS: u64 = 600_000;

#[derive(Serialize, Deserialize)]
pub struct Ceremony<T> {
    pub id: String,
    pub expires_ms: UnixMs,
    pub state: T,
}

/// Seals the state, which then opens only for the same `purpose`.
pub fn seal(api: &Api, purpose: &str, state: impl Serialize) -> Answer<String> {
    let id = format!("{:016x}", rand::random::<u64>());
    let plain = json(&Ceremony { id, expires_ms: unix_ms() + LIFETIME_MS, state });
    let sealed = secret(api)?.seal(purpose, plain.as_bytes());
    Ok(BASE64_URL_SAFE_NO_PAD.encode(sealed.ok_or_else(|| ApiError::unavailable("the node cannot encrypt"))?))
}

pub fn open<T: DeserializeOwned>(api: &Api, purpose: &str, sealed: &str) -> Answer<Ceremony<T>> {
    let secret = secret(api)?;
    let plain = BASE64_URL_SAFE_NO_PAD.decode(sealed).ok().and_then(|sealed| secret.open(purpose, &sealed));
    plain
        .and_then(|plain| serde_json::from_slice::<Ceremony<T>>(&plain).ok())
        .filter(|ceremony| ceremony.expires_ms > unix_ms())
        .ok_or_else(|| refusal("this attempt began elsewhere, or more than ten minutes ago: try again"))
}

pub fn secret(api: &Api) -> Answer<&ClusterSecret> {
    let message = "passkeys and single sign-on need the same `mesh.secret_file` on all nodes";
    tokens::issued(api)?.secret().ok_or_else(|| ApiError::conflict("unsupported", message))
}

/// The origin of the page that has sent this request, which must be the dashboard.
pub fn origin(headers: &HeaderMap) -> Answer<&str> {
    demand_same_origin(headers)?;
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    origin.ok_or_else(|| {
        ApiError::bad_request("origin", "this request needs the header Origin, as a browser sends it")
    })
}

pub fn refusal(message: impl ToString) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, "sign-in", message.to_string())
}
