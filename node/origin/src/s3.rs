//! Signs requests to a private S3 bucket.
//!
//! A visitor must get objects and nothing else of what the credentials allow. So only a GET or HEAD of an object is signed,
//! without the query and the `x-amz-` fields that select other operations. The store refuses all others as anonymous.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use http::{HeaderValue, Method, header};
use percent_encoding::{percent_decode_str, percent_encode};
use starling_base::{
    sigv4::{self, ALGORITHM, Covered},
    text,
    watched::Watched,
};
use starling_proto::settings::Section;
use xxhash_rust::xxh3::xxh3_64;

use super::{settings::NO_FILES, target::Outgoing};

const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
const SIGNED_WITH_TOKEN: &str = "host;x-amz-content-sha256;x-amz-date;x-amz-security-token";
const UNLESS_FILE: &str = "required without `credentials_file`";

starling_proto::settings! {
    /// With this table, the origins are [private S3 buckets](origins.md#private-s3-buckets), and the node signs its
    /// requests for objects with AWS Signature Version 4.
    #[derive(Clone, PartialEq, Eq)]
    pub struct S3Credentials {
        /// This is the id of the access key.
        access_key_id: String = text().rule("an id has no spaces", |id| is_word(id)).computed(UNLESS_FILE, String::new),
        /// This is the secret of the access key.
        secret_access_key: String = text().secret().computed(UNLESS_FILE, String::new),
        /// Temporary credentials have this token too.
        session_token: Option<String> = text().secret().optional().since(3),
        /// This file has the credentials instead, in the format of `~/.aws/credentials`. The node reads it
        /// again when it changes.
        credentials_file: Option<PathBuf> = file().optional().since(3),
        /// The bucket is in this region.
        region: String = name().default("us-east-1"),
        /// A `+` in a path stands for a space, as AWS reads it. Set `false` for a store that reads it as itself.
        plus_is_space: bool = boolean().default(true).since(2),
    }
    then Self::check;
}

pub(super) struct Signer {
    settings: S3Credentials,
    keys: Watched<Keys>,
}

struct Keys {
    id: String,
    secret: String,
    token: Option<String>,
    /// It is set if the file does not say which of its profiles is meant.
    guess: Option<Guess>,
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("has {profiles} profiles and no `[default]`, so the node takes the first, `{heading}`")]
pub(super) struct Guess {
    profiles: usize,
    heading: String,
}

impl S3Credentials {
    fn check(&mut self, section: &Section<'_>) {
        let Some(file) = &self.credentials_file else {
            for key in ["access_key_id", "secret_access_key"] {
                section.ensure(section.is_set(key), key, "missing: set it, or `credentials_file`");
            }
            let is_valid = self.session_token.as_deref().is_none_or(is_word);
            return section.ensure(is_valid, "session_token", "a token has no spaces");
        };
        for key in ["access_key_id", "secret_access_key", "session_token"] {
            section.ensure(!section.is_set(key), key, "`credentials_file` is set too, and holds it");
        }
        if section.allows_files() {
            section.ok("credentials_file", Keys::read(file));
        } else {
            section.problem("credentials_file", format!("{NO_FILES}; set `session_token` anew instead"));
        }
    }
}

impl Keys {
    /// Reads the profile `default`, or else the first one.
    fn read(file: &Path) -> Result<Self, String> {
        let text = text::lossy(fs::read(file).map_err(|error| format!("{file:?} cannot be read: {error}"))?);
        let lines = Vec::from_iter(text.lines().map(str::trim));
        let is_heading = |line: &&str| line.starts_with('[');
        let heading =
            lines.iter().position(|line| *line == "[default]").or_else(|| lines.iter().position(is_heading));
        let profile = lines[heading.map_or(0, |at| at + 1)..].iter().take_while(|line| !is_heading(line));
        let get = |wanted: &str| {
            let mut pairs = profile.clone().filter_map(|line| line.split_once('='));
            let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
            Some(value.trim().to_owned()).filter(|value| is_word(value) && !value.is_empty())
        };
        let advice = if get("role_arn").is_some() { "; the node assumes no role by itself" } else { "" };
        let require = |name| get(name).ok_or_else(|| format!("{file:?} has no line `{name} = …`{advice}"));
        let profiles = lines.iter().copied().filter(is_heading).count();
        let guessed = heading.map(|at| lines[at]).filter(|heading| profiles > 1 && *heading != "[default]");
        Ok(Self {
            id: require("aws_access_key_id")?,
            secret: require("aws_secret_access_key")?,
            token: get("aws_session_token"),
            guess: guessed.map(|heading| Guess { profiles, heading: heading.to_owned() }),
        })
    }
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

impl fmt::Debug for S3Credentials {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("S3Credentials").field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}

/// Whether a request names a version of an object. Visitors must not get what was replaced or deleted, nor the newest
/// version in its place.
pub(super) fn names_version(outgoing: &Outgoing) -> bool {
    let names =
        outgoing.target.query().unwrap_or_default().split('&').filter_map(|pair| pair.split('=').next());
    names.map(percent_decode_str).any(|name| name.eq(*b"versionId"))
}

impl Signer {
    pub(super) fn new(settings: S3Credentials) -> Self {
        Self { keys: Watched::new(Vec::from_iter(settings.credentials_file.clone())), settings }
    }

    pub(super) fn token(&self) -> Option<String> {
        self.keys().ok()?.token.clone()
    }

    /// It changes with the credentials.
    pub(super) fn version(&self) -> u64 {
        self.keys()
            .map_or(0, |keys| xxh3_64(format!("{} {} {:?}", keys.id, keys.secret, keys.token).as_bytes()))
    }

    pub(super) fn guessed_profile(&self) -> Option<Guess> {
        self.keys().ok()?.guess.clone()
    }

    fn keys(&self) -> Result<Arc<Keys>, String> {
        let S3Credentials { access_key_id, secret_access_key, session_token, credentials_file, .. } =
            &self.settings;
        self.keys.get(|| match credentials_file {
            Some(file) => {
                let keys = Keys::read(file)?;
                if let Some(guess) = &keys.guess {
                    tracing::warn!(file = %file.display(), "a credentials file {guess}");
                }
                Ok(keys)
            }
            None => Ok(Keys {
                id: access_key_id.clone(),
                secret: secret_access_key.clone(),
                token: session_token.clone(),
                guess: None,
            }),
        })
    }

    /// Returns the signed request, if it reads an object. Its target already has the base path.
    pub(super) fn sign(&self, outgoing: &Outgoing, unix_s: i64) -> Option<Outgoing> {
        let written =
            outgoing.target.path().replace('+', if self.settings.plus_is_space { " " } else { "+" });
        let path: Vec<u8> = percent_decode_str(&written).collect();
        // A store that merges slashes could take `/bucket//` for the bucket.
        let is_object = !path.ends_with(b"/")
            && path.split(|byte| *byte == b'/').all(|part| !matches!(part, b"." | b".."));
        if !is_object || !matches!(outgoing.method, Method::GET | Method::HEAD) {
            return None;
        }
        let keys = self.keys().ok()?;
        let names = if keys.token.is_some() { SIGNED_WITH_TOKEN } else { SIGNED };
        let (path, time, body_hash) =
            (percent_encode(&path, sigv4::PATH).to_string(), sigv4::time(unix_s), sigv4::sha256(b""));
        let mut signed = outgoing.clone();
        signed.is_signed = true;
        signed.target = path.parse().ok()?;
        let headers = &mut signed.headers;
        headers.retain(|name| !name.starts_with(b"x-amz-"));
        headers.extend(
            names.split(';').zip([&outgoing.authority, &body_hash, &time].into_iter().chain(&keys.token)),
        );
        let scope = [&time[..8], &self.settings.region, "s3", "aws4_request"].map(str::to_owned);
        let target = &format!("{path}\n");
        let covered = Covered {
            method: &outgoing.method,
            target,
            headers: &headers.to_map(),
            names,
            body_hash: &body_hash,
            time: &time,
        };
        let signature = sigv4::signature(keys.secret.as_bytes(), &scope, &covered.text(&scope));
        let credential = format!("{}/{}", keys.id, scope.join("/"));
        let value =
            format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}");
        headers.set(header::AUTHORIZATION, HeaderValue::try_from(value).ok()?);
        headers.remove(header::HOST);
        Some(signed)
    }
}
