//! The types and methods that programs know from earlier releases. The node uses none of them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::future::{Either, ready};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use starling_base::{
    clock::Clock,
    handler::{CHALLENGES, ClientBody, ClientRequest, ClientResponse, Handler},
    pem::PemError,
    problem::Problem,
};
use starling_front::Managed;
use starling_proto::{
    HostPattern,
    settings::{Declared, Key, Section},
};

use crate::{Acme, AcmeError, Challenge, ExternalAccount, Orderer, Prove};

/// The keys of `[acme]`, without those for DNS. [`crate::Settings`] describes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub email: String,
    pub directory: String,
    pub ca_file: Option<PathBuf>,
    pub external_account: Option<ExternalAccount>,
    pub profile: Option<String>,
    pub challenges: Vec<Challenge>,
    pub orders_per_hour: u64,
    pub on_demand_hosts: Vec<String>,
    pub on_demand_ask: Option<String>,
}

/// Builds a `$to` from the fields that both types have, and takes any other from `$rest`.
macro_rules! convert {
    ($from:ident => $to:ty $(, ..$rest:expr)?) => {{
        type To = $to;
        To {
            email: $from.email,
            directory: $from.directory,
            ca_file: $from.ca_file,
            external_account: $from.external_account,
            profile: $from.profile,
            challenges: $from.challenges,
            orders_per_hour: $from.orders_per_hour,
            on_demand_hosts: $from.on_demand_hosts,
            on_demand_ask: $from.on_demand_ask,
            $(..$rest)?
        }
    }};
}

impl Settings {
    /// Returns these settings, with the keys that they lack from `newer`.
    #[doc(hidden)]
    pub fn over(self, newer: crate::Settings) -> crate::Settings {
        convert!(self => crate::Settings, ..newer)
    }
}

impl From<Settings> for crate::Settings {
    fn from(released: Settings) -> Self {
        released.over(Self::default())
    }
}

impl From<crate::Settings> for Settings {
    fn from(settings: crate::Settings) -> Self {
        convert!(settings => Settings)
    }
}

impl Default for Settings {
    fn default() -> Self {
        crate::Settings::default().into()
    }
}

impl Declared for Settings {
    const DOC: &str = crate::Settings::DOC;

    fn read(section: &Section<'_>) -> Self {
        crate::Settings::read(section).into()
    }

    fn describe(path: &str, keys: &mut Vec<Key>) {
        crate::Settings::describe(path, keys);
    }
}

impl Acme {
    /// Reads what was kept in the node's data directory. Without settings nothing is ordered.
    pub fn open(
        settings: Option<&Settings>,
        data: &Path,
        clock: Clock,
        front: Arc<Managed>,
        prove: Option<Prove>,
    ) -> Result<Self, AcmeError> {
        let acme = Self::load(data, clock, front, prove)?;
        acme.configure(settings.cloned().map(Into::into), None)?;
        Ok(acme)
    }

    /// Lines for `problems` in the status.
    pub fn problems(&self) -> Vec<String> {
        Problem::lines(self.diagnosis())
    }
}

impl Orderer {
    /// Creates an orderer for the configured CA, if any.
    pub fn new(acme: Acme, settings: Option<Settings>) -> Result<Self, PemError> {
        acme.configure(settings.map(Into::into), None)?;
        Ok(Self::of(acme))
    }
}

/// Returns the wildcard that covers this host.
pub fn wildcard_over(host: &str) -> Option<String> {
    HostPattern::wildcard_over(host)
}

/// A handler that answers HTTP-01 challenges in front of another.
#[derive(Clone)]
pub struct ChallengeResponder<H> {
    /// `None` if ACME is off.
    pub acme: Option<Acme>,
    /// Handles all other requests.
    pub inner: H,
}

impl<H: Handler> Handler for ChallengeResponder<H> {
    fn handle(&self, request: ClientRequest) -> impl Future<Output = ClientResponse> + Send {
        if let Some(acme) = &self.acme
            && matches!(request.head.method, Method::GET | Method::HEAD)
            && let Some(token) = request.head.path_and_query.strip_prefix(CHALLENGES)
            && let Some(authorization) = acme.answer_to(token)
        {
            return Either::Left(ready(challenge_response(authorization)));
        }
        Either::Right(self.inner.handle(request))
    }
}

fn challenge_response(authorization: String) -> ClientResponse {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::CONTENT_LENGTH, authorization.len().into());
    ClientResponse { status: StatusCode::OK, headers, body: ClientBody::full(Bytes::from(authorization)) }
}
