//! What an inspection takes and what it gives.

use std::net::IpAddr;

/// A request as the client sent it, with nothing decoded.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub method: &'a str,
    /// The path and the query.
    pub target: &'a [u8],
    /// `HTTP/1.0`, `HTTP/1.1`, `HTTP/2.0` or `HTTP/3.0`.
    pub protocol: &'a str,
    /// Names may have any case. Rules expect `Host` in every protocol, and `Content-Length` or `Transfer-Encoding` with
    /// a body in HTTP/1.1.
    pub fields: &'a [(&'a [u8], &'a [u8])],
    pub client: IpAddr,
    pub body: &'a [u8],
    /// Whether `body` is only the start of the body, so that its sudden end is no error.
    pub is_truncated: bool,
}

/// The choices of one service. They take precedence over the set's own setup file.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// From 1 to 4.
    pub paranoia: u8,
    /// The anomaly score from which a request is blocked.
    pub threshold: u32,
    /// How many parameters are read from the query and the body together. Each value in JSON is one.
    pub arguments_max: usize,
    pub exclusions: &'a [Exclusion],
    /// Such as `wordpress`. It turns on the exclusions that the set has for this application, if there are any.
    pub application: Option<&'a str>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self { paranoia: 1, threshold: 5, arguments_max: 1000, exclusions: &[], application: None }
    }
}

/// Keeps rules from a request, or from one part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exclusion {
    pub rules: Rules,
    /// Without a part, the rules do not run at all.
    pub part: Option<Part>,
    pub paths: Paths,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rules {
    Id(u32),
    /// Such as `attack-sqli`.
    Tag(String),
}

/// A named part of a request. Names are compared without regard to case. In an exclusion, `*` stands for any text.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    /// Of the query or the body. A value in JSON has a name such as `json.posts.array_0.title`.
    Parameter(String),
    Cookie(String),
    Header(String),
}

/// These are compared with the path as it was sent. A path that an origin may resolve to another one, as with `..`,
/// has no prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Paths {
    All,
    Exact(String),
    Prefix(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    /// The verdict on what was inspected.
    pub is_blocked: bool,
    /// The inbound anomaly score.
    pub score: u32,
    /// One for each rule and variable, in the order of the rules and at most [`Inspection::MATCHES_MAX`]. The rules
    /// that only compare the score with the threshold are left out.
    pub matches: Vec<Match>,
    /// The limit that kept a part of the request from being inspected. The caller decides about such a request, unless
    /// it is blocked anyway.
    pub exceeded: Option<Limit>,
}

impl Inspection {
    pub const MATCHES_MAX: usize = 100;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Match {
    pub rule: u32,
    pub message: String,
    pub severity: Option<Severity>,
    /// What this match added to the score. It is 0 for a rule that blocks by itself, as for a malformed body.
    pub score: u32,
    /// Such as `ARGS:comment` or `REQUEST_URI`.
    pub variable: String,
    /// The part that an exclusion names to prevent this match, if the variable is one.
    pub part: Option<Part>,
    /// At most 80 bytes of the transformed value, around the match. The client chose this text, and it may be
    /// secret. A variable without a `part`, such as `REQUEST_BODY`, may hold any parameter.
    pub excerpt: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Emergency,
    Alert,
    Critical,
    Error,
    Warning,
    Notice,
    Info,
    Debug,
}

impl Severity {
    pub(crate) const ALL: [Self; 8] = {
        use Severity::*;
        [Emergency, Alert, Critical, Error, Warning, Notice, Info, Debug]
    };

    pub fn as_str(self) -> &'static str {
        ["emergency", "alert", "critical", "error", "warning", "notice", "info", "debug"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    #[error("the inspection took too long")]
    Time,
    /// More than [`Options::arguments_max`], or names that are together far longer than the body.
    #[error("the request has too many parameters")]
    Arguments,
    #[error("the body is nested too deeply")]
    Depth,
}

impl Limit {
    pub fn as_str(self) -> &'static str {
        ["time", "arguments", "depth"][self as usize]
    }
}
