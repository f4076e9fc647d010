//! The HTTP/1.1 client for a node's admin API.

mod connection;
mod release;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use rustls::ClientConfig;
use serde_json::Value;
use starling_api::error::ErrorBody;
use starling_portable::{
    http_client::{self, ResponseFuture, root_cause},
    output::complain,
    pem,
    proxy::Proxies,
    text,
};

use self::{
    connection::{Pool, is_local},
    release::Release,
};
use super::{FAILED, TIMED_OUT, USAGE, login::Login};

/// The default address of the admin API.
const ADMIN: &str = "http://127.0.0.1:9000";

const ANSWER_BYTES_MAX: usize = 64 << 20;

#[derive(Args, Debug)]
pub struct ClientOptions {
    /// The node's admin API [default: that of `starling login`, or http://127.0.0.1:9000]
    #[arg(long, value_name = "URL", env = "STARLING_ADMIN")]
    pub admin: Option<String>,
    /// The bearer token, if the API requires one
    #[arg(long, value_name = "TOKEN", env = "STARLING_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// CA certificates to trust in addition to the system's
    #[arg(long, value_name = "FILE", env = "STARLING_CA_FILE")]
    pub ca_file: Option<PathBuf>,
    /// Print the node's answer as JSON
    #[arg(long)]
    pub json: bool,
}

/// The options of a change that replaces a definition.
#[derive(Args, Debug)]
pub struct ConditionalOptions {
    #[command(flatten)]
    pub client: ClientOptions,
    /// Fail unless the definition is still the one that was shown with this etag
    #[arg(long, value_name = "ETAG")]
    pub if_match: Option<String>,
}

pub struct Client {
    pub base: String,
    token: Option<String>,
    if_match: Option<String>,
    tls: ClientConfig,
    http: Pool,
}

pub struct Body {
    pub kind: &'static str,
    pub bytes: Bytes,
}

impl Body {
    pub fn json(value: &Value) -> Self {
        Self { kind: "application/json", bytes: value.to_string().into() }
    }
}

/// The failure of a command.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("--admin {0:?} is not a URL such as http://127.0.0.1:9000")]
    Url(String),
    /// Any other failure, as its whole message.
    #[error("{0}")]
    Failed(String),
    #[error("--ca-file {path}: {why}")]
    Authority { path: String, why: String },
    #[error("{}", unreachable(base, reason))]
    Unreachable { base: String, reason: String, is_refused: bool },
    #[error(
        "the node at {base} received the request, but the connection was lost before it answered: {reason}"
    )]
    Lost { base: String, reason: String },
    #[error("the node at {base} did not answer within {timeout:?}")]
    TimedOut { base: String, timeout: Duration },
    #[error("{message}{}", field.as_ref().map(|f| format!(" (in {f})")).unwrap_or_default())]
    Refused { status: StatusCode, code: String, message: String, field: Option<String> },
    #[error("{base} is not a Starling node: it answers {status}")]
    NoNode { base: String, status: StatusCode },
    #[error("{base} sent an unexpected response: {reason}")]
    Malformed { base: String, reason: String },
    #[error("{path} cannot be read: {source}")]
    File { path: String, source: std::io::Error },
    #[error("{path}: {why}")]
    AtPath { path: String, why: String },
    #[error(transparent)]
    Push(#[from] starling_api::buckets::error::BucketError),
    #[error("the runtime cannot start: {0}")]
    Runtime(std::io::Error),
    /// The words of a command that only the node's program can run.
    #[error(
        "`starling {0}` needs the code of a node, and this is the small client: run it on a Linux machine that has the \
         package `starling`, or in its container image"
    )]
    NeedsNode(&'static str),
}

impl From<anyhow::Error> for ClientError {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(format!("{error:#}"))
    }
}

impl ClientError {
    /// Whether the node may have carried out the request, or may still do so.
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::Lost { .. } | Self::TimedOut { .. } | Self::Malformed { .. } => true,
            Self::Refused { status, code, .. } => *status == StatusCode::GATEWAY_TIMEOUT || code == "unknown",
            Self::Url(_)
            | Self::Failed(_)
            | Self::Authority { .. }
            | Self::Unreachable { .. }
            | Self::NoNode { .. }
            | Self::File { .. }
            | Self::AtPath { .. }
            | Self::Push(_)
            | Self::Runtime(_)
            | Self::NeedsNode(_) => false,
        }
    }

    /// Whether the node is up but busy or not ready, so that a retry may help.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Lost { .. } | Self::TimedOut { .. } => true,
            Self::Refused { status, .. } => {
                matches!(*status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT)
            }
            _ => false,
        }
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::TimedOut { .. } => TIMED_OUT,
            Self::Refused { status, .. } if *status == StatusCode::GATEWAY_TIMEOUT => TIMED_OUT,
            Self::Refused { field: Some(field), .. } if field == "where" => USAGE,
            Self::Url(_) | Self::Authority { .. } | Self::NeedsNode(_) => USAGE,
            _ => FAILED,
        }
    }
}

impl Client {
    pub fn new(options: &ClientOptions) -> Result<Self, ClientError> {
        Self::with_login(options.admin.as_deref(), options)
    }

    /// A client whose requests fail unless the definition still has the etag of `--if-match`.
    pub fn conditional(options: &ConditionalOptions) -> Result<Self, ClientError> {
        Ok(Self { if_match: options.if_match.clone(), ..Self::new(&options.client)? })
    }

    /// For a command that changes the node that answers. The address of a session may lead to any node.
    pub fn of_one_node(options: &ClientOptions) -> Result<Self, ClientError> {
        Self::with_login(Some(options.admin.as_deref().unwrap_or(ADMIN)), options)
    }

    /// The session of `starling login` goes only to its own address, and no other token goes there unasked.
    fn with_login(admin: Option<&str>, options: &ClientOptions) -> Result<Self, ClientError> {
        let is_meant = |login: &Login| admin.is_none_or(|admin| admin.trim_end_matches('/') == login.admin);
        let login = if options.token.is_none() { Login::stored()?.filter(is_meant) } else { None };
        let ca_file = options.ca_file.as_deref();
        match login {
            Some(login) => Self::to(&login.admin, Some(login.token), ca_file.or(login.ca_file.as_deref())),
            None => Self::to(admin.unwrap_or(ADMIN), options.token.clone(), ca_file),
        }
    }

    /// A client for exactly this address and token, whatever `starling login` has stored.
    pub fn to(admin: &str, token: Option<String>, ca_file: Option<&Path>) -> Result<Self, ClientError> {
        let given = admin.trim_end_matches('/');
        let base = if given.contains("://") { given.to_owned() } else { format!("http://{given}") };
        let uri: Uri = base.parse().map_err(|_| ClientError::Url(admin.to_owned()))?;
        match uri.scheme_str() {
            Some("http" | "https") if uri.authority().is_some() => {}
            _ => return Err(ClientError::Url(admin.to_owned())),
        }
        if token.is_some() && base != given && !uri.host().is_some_and(is_local) {
            complain(format_args!(
                "starling: note: the token goes to {base} in the clear; --admin https://... encrypts it, and \
                 http://... says that this is meant"
            ));
        }
        let proxies = Proxies::choose(None).unwrap_or_else(|form| {
            if uri.scheme_str() == Some("https") {
                complain(format_args!("starling: note: HTTPS_PROXY is not used, because {form}"));
            }
            Proxies::None
        });
        let tls = tls(ca_file)?;
        Ok(Self { base, token, if_match: None, http: connection::pool(tls.clone(), proxies), tls })
    }

    /// For a caller that judges the node by its answers, which a proxy must not delay.
    pub fn without_proxy(self) -> Self {
        Self { http: connection::pool(self.tls.clone(), Proxies::None), ..self }
    }

    pub async fn get(&self, path: &str, timeout: Duration) -> Result<Value, ClientError> {
        self.ask(Method::GET, path, None, timeout).await
    }

    pub async fn get_bytes(&self, path: &str, timeout: Duration) -> Result<Bytes, ClientError> {
        self.within(timeout, async { self.read(self.send(Method::GET, path, None).await?).await }).await
    }

    pub async fn is_ready(&self) -> Result<bool, ClientError> {
        let response =
            self.within(super::NETWORK_TIMEOUT, self.request(Method::GET, "/readyz", None)).await?;
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            return Ok(false);
        }
        self.within(super::NETWORK_TIMEOUT, self.body_of_success(response)).await.map(|_| true)
    }

    /// Sends a request to another server, with the same trust in certificates.
    pub fn send_without_token(&self, request: Request<()>) -> ResponseFuture {
        self.http.request(request.map(|()| Default::default()))
    }

    pub async fn post(&self, path: &str, body: &Value, timeout: Duration) -> Result<Value, ClientError> {
        self.ask(Method::POST, path, Some(Body::json(body)), timeout).await
    }

    pub async fn put(&self, path: &str, body: Body, timeout: Duration) -> Result<Value, ClientError> {
        self.ask(Method::PUT, path, Some(body), timeout).await
    }

    pub async fn delete(&self, path: &str, timeout: Duration) -> Result<Value, ClientError> {
        self.ask(Method::DELETE, path, None, timeout).await
    }

    /// Opens an endless response. `timeout` applies to its head.
    pub async fn stream(&self, path: &str, timeout: Duration) -> Result<Incoming, ClientError> {
        self.within(timeout, self.send(Method::GET, path, None)).await
    }

    pub async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<Body>,
        timeout: Duration,
    ) -> Result<Value, ClientError> {
        let bytes =
            self.within(timeout, async { self.read(self.send(method, path, body).await?).await }).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.malformed(error))
    }

    async fn within<T>(
        &self,
        timeout: Duration,
        exchange: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let timed_out = |_| ClientError::TimedOut { base: self.base.clone(), timeout };
        tokio::time::timeout(timeout, exchange).await.map_err(timed_out)?
    }

    async fn read(&self, body: Incoming) -> Result<Bytes, ClientError> {
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        Ok(body.map_err(|error| self.malformed(error))?.to_bytes())
    }

    pub fn parse<T: serde::de::DeserializeOwned>(&self, answer: Value) -> Result<T, ClientError> {
        serde_json::from_value(answer).map_err(|error| self.malformed(error))
    }

    pub fn malformed(&self, reason: impl ToString) -> ClientError {
        ClientError::Malformed { base: self.base.clone(), reason: reason.to_string() }
    }

    /// The body of a successful response.
    async fn send(&self, method: Method, path: &str, body: Option<Body>) -> Result<Incoming, ClientError> {
        self.body_of_success(self.request(method, path, body).await?).await
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<Body>,
    ) -> Result<http::Response<Incoming>, ClientError> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}").into_bytes());
        }
        if let Some(user) = super::audit::local_user() {
            request = request.header(starling_api::audit::USER_FIELD, user.as_bytes());
        }
        if let Some(etag) = &self.if_match {
            request = request.header(header::IF_MATCH, format!("\"{}\"", etag.trim_matches('"')));
        }
        if let Some(body) = &body {
            request = request.header(header::CONTENT_TYPE, body.kind);
        }
        let bytes = body.map(|body| body.bytes).unwrap_or_default();
        let request = request.body(bytes.into()).map_err(|error| self.malformed(error))?;
        self.http.request(request).await.map_err(|error| {
            let reason = root_cause(&error).to_string();
            let base = self.base.clone();
            if error.is_connect() {
                ClientError::Unreachable { base, reason, is_refused: is_refused(&error) }
            } else {
                ClientError::Lost { base, reason }
            }
        })
    }

    async fn body_of_success(&self, response: http::Response<Incoming>) -> Result<Incoming, ClientError> {
        let status = response.status();
        let release = Release::of(response.headers());
        release.note_if_later();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let bytes = self.read(response.into_body()).await?;
        match serde_json::from_slice::<ErrorBody>(&bytes) {
            Ok(ErrorBody { error }) => {
                let mut message = release.explain(status, error.message);
                if status == StatusCode::UNAUTHORIZED && error.code != "invitation" {
                    message = format!(
                        "{message} (give one by --token or STARLING_TOKEN, or run `starling login` with a new link)"
                    );
                }
                Err(ClientError::Refused { status, code: error.code, message, field: error.field })
            }
            // Another server refused the request. A proxy's 5xx, by contrast, leaves the outcome open.
            Err(_) if status.is_client_error() => {
                Err(ClientError::NoNode { base: self.base.clone(), status })
            }
            Err(_) => Err(self.malformed(format!("status {status}"))),
        }
    }
}

/// Percent-encodes a path segment or a query value.
pub fn escape(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// A query without its `?`, from the parameters that have a value.
pub fn query<'a>(parameters: impl IntoIterator<Item = (&'a str, Option<impl AsRef<str>>)>) -> String {
    let pairs = parameters
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", escape(value?.as_ref()))));
    Vec::from_iter(pairs).join("&")
}

/// The items of an array. Any other value has none.
pub fn items(value: &Value) -> std::slice::Iter<'_, Value> {
    value.as_array().map_or(&[][..], Vec::as_slice).iter()
}

/// Reads a file, or standard input for `-`.
pub fn read_file(path: &Path) -> Result<String, ClientError> {
    text::read_or_input(path).map_err(unreadable(path))
}

pub fn unreadable(path: &Path) -> impl Fn(std::io::Error) -> ClientError {
    |source| ClientError::File { path: path.display().to_string(), source }
}

/// Puts a path before the reason of a failure.
pub fn at<E: ToString>(path: &Path) -> impl Fn(E) -> ClientError {
    move |why| ClientError::AtPath { path: path.display().to_string(), why: why.to_string() }
}

/// Trusts the system's root certificates and those in this file.
pub fn tls(authorities: Option<&Path>) -> Result<ClientConfig, ClientError> {
    let roots = pem::roots(authorities).map_err(|error| {
        let path = authorities.map_or_else(String::new, |path| path.display().to_string());
        ClientError::Authority { path, why: error.to_string() }
    })?;
    Ok(http_client::tls(roots))
}

fn unreachable(base: &str, reason: &str) -> String {
    match trust_hint(reason) {
        Some(hint) => format!("the certificate of {base} is not trusted: {reason} ({hint})"),
        None => format!("no node answers at {base}: {reason} (is it running, and is --admin right?)"),
    }
}

/// The remedy for a failure to connect, if its reason is the server's certificate.
pub(super) fn trust_hint(reason: &str) -> Option<&'static str> {
    match reason.strip_prefix("invalid peer certificate: ")? {
        "UnknownIssuer" | "BadSignature" => Some("give the certificate of its authority by --ca-file"),
        _ => Some("it must be valid now, and for the host of the URL"),
    }
}

/// Whether the connection was refused, which shows that no process listens on the port.
fn is_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<std::io::Error>())
        .any(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}
