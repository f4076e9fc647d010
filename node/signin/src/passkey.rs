//! Registers passkeys, and checks their signatures (WebAuthn sections 7.1 and 7.2).

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use passki::{
    AuthenticationOptions, AuthenticationState, Passki, PasskiError, RegistrationOptions, RegistrationState,
    ResidentKeyRequirement, StoredPasskey, UserVerificationRequirement,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::Url;

const PROMPT_TIMEOUT_MS: u64 = 300_000;
/// WebAuthn allows an id 1,023 bytes, and an RSA key of 4,096 bits has about 530.
const MEMBER_BYTES_MAX: usize = 1_023;

/// The page at which a ceremony takes place.
pub struct RelyingParty(Passki);

/// The public half of a passkey. Its JSON is stored, so it has no type of the library.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Credential {
    /// In base64url.
    pub id: String,
    pub host: String,
    /// The COSE key, in base64url.
    public_key: String,
    algorithm: i32,
}

#[derive(Serialize, Deserialize)]
pub struct Registration(RegistrationState);

#[derive(Serialize, Deserialize)]
pub struct Authentication(AuthenticationState);

#[derive(Debug, thiserror::Error)]
pub enum PasskeyError {
    #[error("passkeys need the dashboard at a name with HTTPS, or at localhost")]
    Origin,
    #[error("this passkey is for {0}")]
    OtherHost(String),
    #[error("the id or the key of this passkey has more than {MEMBER_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the browser's credential is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the passkey is refused: {0}")]
    Refused(#[from] PasskiError),
}

impl RelyingParty {
    pub fn at(origin: &str) -> Result<Self, PasskeyError> {
        let url = Url::parse(origin).map_err(|_| PasskeyError::Origin)?;
        match url.domain() {
            Some(host) if crate::is_secure(&url) => Ok(Self(Passki::new(host, &[origin], "Starling"))),
            _ => Err(PasskeyError::Origin),
        }
    }

    /// Returns the options for `navigator.credentials.create`. A device that holds a `known` passkey makes no second one.
    pub fn begin_registration(
        &self,
        user_id: &[u8; 32],
        name: &str,
        known: &[Credential],
    ) -> Result<(Value, Registration), PasskeyError> {
        let known = known.iter().map(Credential::decoded).collect::<Result<Vec<_>, _>>()?;
        let mut options = RegistrationOptions::default();
        options.timeout = PROMPT_TIMEOUT_MS;
        options.resident_key = ResidentKeyRequirement::Required;
        options.user_verification = UserVerificationRequirement::Required;
        options.exclude_credentials = Some(&known);
        let (challenge, state) = self.0.start_passkey_registration(user_id, name, name, options)?;
        Ok((serde_json::to_value(challenge)?, Registration(state)))
    }

    pub fn register(&self, state: &Registration, response: Value) -> Result<Credential, PasskeyError> {
        let passkey = self.0.finish_passkey_registration(&serde_json::from_value(response)?, &state.0)?;
        if passkey.credential_id.len().max(passkey.public_key.len()) > MEMBER_BYTES_MAX {
            return Err(PasskeyError::TooLarge);
        }
        Ok(Credential {
            id: BASE64_URL_SAFE_NO_PAD.encode(passkey.credential_id),
            host: self.0.rp_id.clone(),
            public_key: BASE64_URL_SAFE_NO_PAD.encode(passkey.public_key),
            algorithm: passkey.algorithm,
        })
    }

    /// Returns the options for `navigator.credentials.get`. They name no passkey, so a stranger learns of nobody.
    pub fn begin_authentication(&self) -> Result<(Value, Authentication), PasskeyError> {
        let mut options = AuthenticationOptions::default();
        options.timeout = PROMPT_TIMEOUT_MS;
        options.user_verification = UserVerificationRequirement::Required;
        let (challenge, state) = self.0.start_passkey_authentication(&[], options)?;
        Ok((serde_json::to_value(challenge)?, Authentication(state)))
    }

    /// Returns the passkey's new signature counter, which exceeds `counter` unless both are zero.
    pub fn authenticate(
        &self,
        state: &Authentication,
        response: Value,
        credential: &Credential,
        counter: u32,
    ) -> Result<u32, PasskeyError> {
        if credential.host != self.0.rp_id {
            return Err(PasskeyError::OtherHost(credential.host.clone()));
        }
        let mut passkey = credential.decoded()?;
        passkey.counter = counter;
        Ok(self
            .0
            .finish_passkey_authentication(&serde_json::from_value(response)?, &state.0, &passkey)?
            .counter)
    }
}

impl Credential {
    fn decoded(&self) -> Result<StoredPasskey, PasskeyError> {
        let mut passkey = StoredPasskey::default();
        passkey.credential_id = Passki::base64_decode(&self.id)?;
        passkey.public_key = Passki::base64_decode(&self.public_key)?;
        passkey.algorithm = self.algorithm;
        Ok(passkey)
    }
}
