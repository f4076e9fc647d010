//! Logins that authenticate a connection instead of a request, as those of NTLM and Negotiate do (RFC 4559 section 6).
//!
//! The front gives the requests of such a client a [`FIELD`]. The edge keeps them from the cache and from other nodes, and the
//! origin's pool gives them connections of their own.

use std::{net::SocketAddr, sync::OnceLock};

use starling_proto::FieldList;

use super::PROXY_FIELDS;

/// Names a client's connection. Its value cannot be guessed, and neither clients nor origins see it.
pub const FIELD: &str = "starling-login";

/// The schemes that are known to authenticate only the request that carries them.
const PER_REQUEST: &[&str] = &[
    "api-key",
    "apikey",
    "aws",
    "aws4-ecdsa-p256-sha256",
    "aws4-hmac-sha256",
    "basic",
    "bearer",
    "digest",
    "dpop",
    "eg1-hmac-sha256",
    "hawk",
    "jwt",
    "key",
    "oauth",
    "sharedkey",
    "signature",
    "token",
];

/// Whether this value of `Authorization` may authenticate the connection that carries it.
pub fn may_bind(credentials: &[u8]) -> bool {
    !has_scheme(credentials, PER_REQUEST)
}

/// Whether this value of `Authorization` has a scheme that servers refuse in HTTP/2.
pub fn needs_http1(credentials: &[u8]) -> bool {
    has_scheme(credentials, &["ntlm", "negotiate", "kerberos"])
}

fn has_scheme(credentials: &[u8], schemes: &[&str]) -> bool {
    let scheme = credentials.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    schemes.iter().any(|known| scheme.eq_ignore_ascii_case(known.as_bytes()))
}

/// The secret of a client's connection, from its first login on.
#[derive(Default)]
pub struct Login(OnceLock<[u8; 32]>);

impl Login {
    /// Sets or removes [`FIELD`]. `peer` has the connection, and differs from `client` if it is a trusted proxy.
    #[inline]
    pub fn mark(&self, fields: &mut FieldList, peer: &SocketAddr, client: &SocketAddr) {
        if self.0.get().is_some() || fields.has("authorization") || fields.has(FIELD) {
            self.rewrite(fields, peer, client);
        }
    }

    #[cold]
    fn rewrite(&self, fields: &mut FieldList, peer: &SocketAddr, client: &SocketAddr) {
        fields.remove(FIELD);
        // A single word is a key, and no step of a login.
        let logs_in = fields
            .all("authorization")
            .any(|value| may_bind(value) && value.iter().any(u8::is_ascii_whitespace));
        // A proxy's next request may be another visitor's, so its clients log in each time.
        let is_proxied = || peer != client || PROXY_FIELDS.iter().any(|name| fields.has(name));
        if !logs_in && (self.0.get().is_none() || is_proxied()) {
            return;
        }
        let mut name = blake3::Hasher::new_keyed(self.0.get_or_init(rand::random));
        name.update(client.to_string().as_bytes());
        for address in ["x-forwarded-for", "forwarded", "x-real-ip"].iter().flat_map(|name| fields.all(name))
        {
            name.update(b"\n").update(address);
        }
        fields.add(FIELD, &name.finalize().to_hex()[..32]);
    }
}
