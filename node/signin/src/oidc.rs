//! The authorization code flow of OpenID Connect (Core section 3.1), with PKCE (RFC 7636).

#[cfg(test)]
mod tests;

use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use http::{Request, header};
use jsonwebtoken::{DecodingKey, Validation, jwk::Jwk};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::{Url, form_urlencoded};

/// The mesh, as the provider knows it.
pub struct Client<'a> {
    pub id: &'a str,
    /// A public client has none.
    pub secret: Option<&'a str>,
}

/// A provider's discovery document.
#[derive(Deserialize)]
pub struct Provider {
    pub issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    scopes_supported: Vec<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// The secrets of one sign-in.
#[derive(Serialize, Deserialize)]
pub struct Flow {
    pub state: String,
    nonce: String,
    verifier: String,
    redirect_uri: String,
}

/// What the provider states about a person.
pub struct Claims {
    pub subject: String,
    all: Value,
}

#[derive(Debug, thiserror::Error)]
pub enum OidcError {
    #[error("{0:?} is no https:// URL")]
    Url(String),
    #[error("the provider's document is malformed: {0}")]
    Document(#[from] serde_json::Error),
    #[error("the provider calls its issuer {0:?}: write it exactly so")]
    Issuer(String),
    #[error("no request to the provider can be made: {0}")]
    Request(#[from] http::Error),
    #[error("none of the provider's public keys has signed the ID token")]
    UnknownKey,
    #[error("the provider's ID token is refused: {0}")]
    Token(#[from] jsonwebtoken::errors::Error),
    #[error("the provider's claim `{0}` does not belong to this sign-in")]
    Claim(&'static str),
}

impl Provider {
    pub fn discovery_request(issuer: &str) -> Result<Request<String>, OidcError> {
        secure_url(issuer)?;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        Ok(Request::get(url).body(String::new())?)
    }

    pub fn read(issuer: &str, document: Value) -> Result<Self, OidcError> {
        let provider: Self = serde_json::from_value(document)?;
        // Discovery section 4.3.
        if provider.issuer != issuer {
            return Err(OidcError::Issuer(provider.issuer));
        }
        // Only a provider that is itself on this machine may send the node to a cleartext port there.
        let is_cleartext = secure_url(issuer)?.scheme() == "http";
        let required = [&provider.authorization_endpoint, &provider.token_endpoint, &provider.jwks_uri];
        for endpoint in required.into_iter().chain(&provider.userinfo_endpoint) {
            if secure_url(endpoint)?.scheme() == "http" && !is_cleartext {
                return Err(OidcError::Url(endpoint.clone()));
            }
        }
        Ok(provider)
    }

    /// Returns the URL to which the browser goes.
    pub fn begin(&self, client: &Client<'_>, redirect_uri: &str) -> Result<(String, Flow), OidcError> {
        secure_url(redirect_uri)?;
        let flow = Flow {
            state: random(),
            nonce: random(),
            verifier: random(),
            redirect_uri: redirect_uri.to_owned(),
        };
        // Some providers send groups only for this scope, and others refuse a scope that they do not know.
        let has_groups = self.scopes_supported.iter().any(|scope| scope == "groups");
        let mut url = secure_url(&self.authorization_endpoint)?;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", client.id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair(
                "scope",
                if has_groups { "openid email profile groups" } else { "openid email profile" },
            )
            .append_pair("state", &flow.state)
            .append_pair("nonce", &flow.nonce)
            .append_pair(
                "code_challenge",
                &BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, flow.verifier.as_bytes())),
            )
            .append_pair("code_challenge_method", "S256");
        Ok((url.into(), flow))
    }

    pub fn token_request(
        &self,
        client: &Client<'_>,
        flow: &Flow,
        code: &str,
    ) -> Result<Request<String>, OidcError> {
        let mut request = Request::post(&self.token_endpoint)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", flow.redirect_uri.as_str()),
            ("code_verifier", flow.verifier.as_str()),
        ];
        let methods = &self.token_endpoint_auth_methods_supported;
        match client.secret {
            Some(secret) if methods.is_empty() || methods.iter().any(|one| one == "client_secret_basic") => {
                // RFC 6749 section 2.3.1 escapes both parts.
                let parts = [client.id, secret]
                    .map(|part| String::from_iter(form_urlencoded::byte_serialize(part.as_bytes())));
                let credentials = BASE64_STANDARD.encode(parts.join(":"));
                request = request.header(header::AUTHORIZATION, format!("Basic {credentials}"));
            }
            Some(secret) => form.extend([("client_id", client.id), ("client_secret", secret)]),
            None => form.push(("client_id", client.id)),
        }
        Ok(request.body(form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish())?)
    }

    pub fn keys_request(&self) -> Result<Request<String>, OidcError> {
        Ok(Request::get(&self.jwks_uri).body(String::new())?)
    }

    pub fn userinfo_request(&self, access_token: &str) -> Result<Option<Request<String>>, OidcError> {
        let Some(url) = &self.userinfo_endpoint else { return Ok(None) };
        let request = Request::get(url).header(header::AUTHORIZATION, format!("Bearer {access_token}"));
        Ok(Some(request.body(String::new())?))
    }

    /// Checks an ID token against the provider's set of keys (Core section 3.1.3.7).
    pub fn verify(
        &self,
        client: &Client<'_>,
        flow: &Flow,
        id_token: &str,
        keys: &Value,
    ) -> Result<Claims, OidcError> {
        let header = jsonwebtoken::decode_header(id_token)?;
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.issuer]);
        validation.set_audience(&[client.id]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        validation.validate_nbf = true;

        // The library refuses an algorithm of another family than the key's, so without `oct` there is no HMAC.
        let is_public_signer = |key: &&Value| key["kty"] != "oct" && key["use"] != "enc";
        let is_named = |key: &&Value| header.kid.as_ref().is_none_or(|id| key["kid"] == *id);
        let decode = |key: &Value| -> Result<Value, OidcError> {
            let key = DecodingKey::from_jwk(&Jwk::deserialize(key)?)?;
            Ok(jsonwebtoken::decode::<Value>(id_token, &key, &validation)?.claims)
        };
        let candidates =
            keys["keys"].as_array().into_iter().flatten().filter(is_public_signer).filter(is_named);
        let all = candidates.map(decode).reduce(Result::or).ok_or(OidcError::UnknownKey)??;

        if all["nonce"] != flow.nonce {
            return Err(OidcError::Claim("nonce"));
        }
        let has_other_audience = all["aud"].as_array().is_some_and(|audiences| audiences.len() > 1);
        if (has_other_audience || !all["azp"].is_null()) && all["azp"] != client.id {
            return Err(OidcError::Claim("azp"));
        }
        let subject = all["sub"].as_str().filter(|subject| (1..=255).contains(&subject.len()));
        Ok(Claims { subject: subject.ok_or(OidcError::Claim("sub"))?.to_owned(), all })
    }
}

impl Claims {
    /// Adds the response of the UserInfo endpoint, which must be about the same person (Core section 5.3.2).
    pub fn add(&mut self, userinfo: &Value) -> Result<(), OidcError> {
        if userinfo["sub"] != self.subject {
            return Err(OidcError::Claim("sub"));
        }
        // A verification holds only for the address with which it came.
        if userinfo.get("email").is_some_and(|email| *email != self.all["email"]) {
            self.all["email_verified"] = Value::Null;
        }
        for (name, value) in userinfo.as_object().into_iter().flatten() {
            self.all[name] = value.clone();
        }
        Ok(())
    }

    /// The texts of a claim that is a text or a list. Dots lead into objects, unless a claim has the whole name.
    pub fn texts(&self, name: &str) -> Vec<&str> {
        let nested = || name.split('.').fold(&self.all, |value, part| &value[part]);
        match self.all.get(name).unwrap_or_else(nested) {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
            value => value.as_str().into_iter().collect(),
        }
    }

    /// Whether the provider has verified the claim `email`, if it says so. Some send the flag as a text.
    pub fn is_email_verified(&self) -> Option<bool> {
        let flag = &self.all["email_verified"];
        flag.as_bool().or_else(|| flag.as_str()?.parse().ok())
    }
}

fn secure_url(text: &str) -> Result<Url, OidcError> {
    Url::parse(text).ok().filter(crate::is_secure).ok_or_else(|| OidcError::Url(text.to_owned()))
}

fn random() -> String {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random bytes");
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}
