//! The matches of the web application firewall, and the exclusions that it suggests.

pub mod exclusion;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{mesh::Missing, waf::exclusion::Exclusion};

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafReport {
    /// The services that have a firewall.
    pub services: Vec<WafService>,
    /// The sets of the mesh.
    pub sets: Vec<WafSet>,
    pub exclusions: Vec<ListedExclusion>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafService {
    pub name: String,
    /// `detect` or `block`.
    pub mode: String,
    pub paranoia: u8,
    pub threshold: u32,
    /// Its name is the value of `rules`.
    pub set: WafSet,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafSet {
    pub name: String,
    /// The number of its rules. There is none if this node lacks the set.
    pub rules: Option<usize>,
    pub version: Option<String>,
    /// Why this node does not use its latest version.
    pub problem: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ListedExclusion {
    pub service: String,
    /// An exclusion in the service's definition has none.
    pub id: Option<String>,
    pub exclusion: Exclusion,
}

/// The result of a change of a set or of exclusions.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafChange {
    /// What was changed.
    pub summary: String,
    /// The nodes that are not known to use the change yet.
    pub missing: Vec<Missing>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafMatches {
    /// The requests that reached the threshold, the latest first.
    pub events: Vec<Event>,
    pub missing: Vec<Missing>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafSuggestions {
    #[serde(flatten)]
    pub found: Suggestions,
    pub missing: Vec<Missing>,
}

/// A request that reached the threshold. The client chose its texts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WafEvent")]
pub struct Event {
    /// RFC 3339.
    pub time: String,
    pub request_id: String,
    pub service: String,
    pub client: IpAddr,
    pub method: String,
    /// The path that the origin is asked for, without the query.
    pub path: String,
    /// The type of the body, without its parameters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The first segment of the path that is the user's name in `Authorization`, counted from 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_segment: Option<usize>,
    /// Whether the request had a cookie or credentials, or came from a page of the same site.
    pub has_session: bool,
    pub blocked: bool,
    /// The status of the response. There is none if the client left before it.
    pub status: Option<u16>,
    pub score: u32,
    pub threshold: u32,
    pub matches: Vec<Match>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WafMatch")]
pub struct Match {
    pub rule: u32,
    pub message: String,
    /// It is 0 for a rule that blocks by itself.
    pub score: u32,
    /// Such as `ARGS:comment`.
    pub variable: String,
    /// The matching text, unless it may be secret.
    pub value: Option<String>,
    /// The narrowest exclusion that prevents this match. An unusual path or name has none, and neither has a malformed body.
    pub exclusion: Option<Exclusion>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Suggestions {
    /// The one that concerns the most requests comes first.
    pub suggestions: Vec<Suggestion>,
    /// Further suggestions, whose exclusions have a `method` or a `content_type`.
    // Clients of earlier releases refuse a list that has such an exclusion.
    #[serde(default)]
    pub conditional: Vec<Suggestion>,
    /// The recorded requests that reach the threshold with the present exclusions.
    pub requests: usize,
    /// How many of them all suggestions together free.
    pub freed: usize,
    /// How many of the others there are, by the reason why they do not look like ordinary use.
    pub left: BTreeMap<String, usize>,
    /// Those of the others that the origin accepted, in up to 100 groups. Ordinary use comes first.
    #[serde(default)]
    pub refused: Vec<Refused>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WafSuggestion")]
pub struct Suggestion {
    pub service: String,
    pub exclusion: Exclusion,
    /// The ordinary clients with these matches.
    pub clients: usize,
    /// The address of the one client on which the suggestion rests: the site's only author, or an authenticated client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<IpAddr>,
    /// The recorded requests with these matches.
    pub requests: usize,
    /// How many of them fall below the threshold with this exclusion alone.
    pub frees: usize,
    /// The message of each rule.
    pub messages: Vec<String>,
    /// A matching text, unless all may be secret.
    pub example: Option<String>,
    /// The content types that it allows, as far as they were seen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub content_types: Vec<String>,
}

impl Suggestions {
    pub fn all(&self) -> impl Iterator<Item = &Suggestion> {
        self.conditional.iter().chain(&self.suggestions)
    }
}

/// A line names so many rules, and as many parts.
const NAMES_SHOWN: usize = 4;

/// Similar requests that the origin has accepted, and that a blocking service refuses.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WafRefused")]
pub struct Refused {
    pub service: String,
    pub method: String,
    /// A final `*` stands for a user or an id, and for all that follows.
    pub path: String,
    pub rules: BTreeSet<u32>,
    /// What the rules matched, such as `ARGS:comment`.
    pub variables: BTreeSet<String>,
    pub requests: usize,
    pub clients: usize,
    /// Why they do not look like ordinary use, if they do not.
    pub objection: Option<String>,
}

impl fmt::Display for Refused {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { method, path, requests, clients, .. } = self;
        let plural = |count: &usize| if *count == 1 { "" } else { "s" };
        // Backticks mark code and commands in messages, and the client chose this text.
        let request = format!("{method} {path}").replace('`', "%60");
        write!(
            out,
            "{request}: {requests} request{} of {clients} client{}",
            plural(requests),
            plural(clients)
        )?;
        write!(out, ", by {} in {}", first_few(&self.rules), first_few(&self.variables))?;
        write!(out, " ({})", self.objection.as_deref().unwrap_or("this looks like ordinary use"))
    }
}

fn first_few(names: &BTreeSet<impl ToString>) -> String {
    let shown = Vec::from_iter(names.iter().take(NAMES_SHOWN).map(ToString::to_string)).join(", ");
    if names.len() > NAMES_SHOWN { shown + " and others" } else { shown }
}
