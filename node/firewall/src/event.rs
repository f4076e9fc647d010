//! What is kept of a request that reaches the threshold. No secret gets past this file.

use base64::{Engine, prelude::BASE64_STANDARD};
use starling_api::waf::{Event, Match};
use starling_base::{access_log::timestamp, clock::unix_ms, handler::Request};
use starling_proto::cache::{key::split_query, path::Readings};
use starling_rules::mask::Secrets;
use starling_waf::{self as waf, Inspection, Part};

use crate::{Exclusion, Mode, Outgoing, policy};

/// Without this rule, the rest of a malformed body would pass uninspected.
const MALFORMED_BODY: u32 = 200_002;
const TEXT_BYTES_MAX: usize = 200;
/// A request with one of these words keeps no value at all, since a password may be inside any other value.
const OF_PASSWORDS: [&str; 4] = ["passw", "passphrase", "pwd", "secret"];
/// A value is not kept if its name, or its own text, has one of these words.
const OF_SECRETS: [&str; 17] = [
    "auth",
    "bearer",
    "card",
    "code",
    "cookie",
    "credential",
    "csrf",
    "cvv",
    "jwt",
    "key",
    "nonce",
    "otp",
    "pass",
    "pw",
    "sess",
    "sig",
    "token",
];
/// The only fields whose values are kept.
const PUBLIC_FIELDS: [&str; 6] = ["accept", "accept-encoding", "content-type", "host", "range", "user-agent"];
/// The only other variables. One such as `REQUEST_URI` or `REQUEST_BODY` may hold any parameter.
const PUBLIC_VARIABLES: [&str; 3] = ["REQUEST_METHOD", "REQUEST_FILENAME", "REQUEST_BASENAME"];

pub(crate) fn event_of(outgoing: &Outgoing, body: &[u8], inspection: &Inspection) -> Event {
    let Outgoing { request, target, .. } = outgoing;
    let (path, _) = split_query(target);
    let is_plain = path.starts_with('/')
        && path.len() <= TEXT_BYTES_MAX
        && !path.contains('*')
        && Readings::of(path).iter().count() == 1;
    let named = Secrets { own: Some(&outgoing.masked_parameters), extra: &[] };
    let has_password = has_word(target.as_bytes(), &OF_PASSWORDS)
        || has_word(body, &OF_PASSWORDS)
        || named.mask(target.as_bytes()).is_some();
    let convert = |found| match_of(found, is_plain.then_some(path), has_password);
    Event {
        time: timestamp(unix_ms()),
        request_id: outgoing.request_id.to_string(),
        service: outgoing.service.to_string(),
        client: request.peer.ip().to_canonical(),
        method: printable(request.method.as_str()),
        path: printable(path),
        content_type: policy::content_type(request.fields.all("content-type")),
        user_segment: user_segment(request, path),
        has_session: has_session(request),
        blocked: outgoing.mode == Mode::Block,
        status: None,
        score: inspection.score,
        threshold: outgoing.settings.threshold,
        matches: inspection.matches.iter().map(convert).collect(),
    }
}

/// Whether the origin has answered it without an error.
pub(crate) fn is_accepted(event: &Event) -> bool {
    !event.blocked && event.status.is_some_and(|status| status < 400)
}

/// About its size in memory and in JSON.
pub(crate) fn bytes_of(event: &Event) -> usize {
    let of_match = |found: &Match| 400 + found.message.len() + 2 * found.variable.len() + event.path.len();
    let type_bytes = event.content_type.as_ref().map_or(0, String::len);
    400 + event.path.len() + type_bytes + event.matches.iter().map(of_match).sum::<usize>()
}

fn match_of(found: &waf::Match, path: Option<&str>, has_password: bool) -> Match {
    // A body of the wrong type becomes one long name, with all its values in it.
    let (collection, name) = found.variable.split_once(':').unwrap_or((&found.variable, ""));
    let is_usual = name.len() <= TEXT_BYTES_MAX / 2
        && (name == "/*" || name.chars().all(|c| c.is_alphanumeric() || "_-.[]$@:/".contains(c)));
    let mut exclusion =
        Exclusion { rules: vec![found.rule], path: path.map(str::to_owned), ..Exclusion::default() };
    let is_public = match found.part.clone() {
        Some(Part::Parameter(name)) => !has_word(exclusion.parameter.insert(name).as_bytes(), &OF_SECRETS),
        Some(Part::Header(name)) => PUBLIC_FIELDS.contains(&&**exclusion.header.insert(name.to_lowercase())),
        Some(Part::Cookie(name)) => {
            exclusion.cookie = Some(name);
            false
        }
        None => PUBLIC_VARIABLES.contains(&collection),
    };
    let is_shown = is_public && is_usual && !has_password && !has_word(found.excerpt.as_bytes(), &OF_SECRETS);
    Match {
        rule: found.rule,
        message: printable(&found.message),
        score: found.score,
        variable: if is_usual { found.variable.clone() } else { collection.to_owned() },
        value: is_shown.then(|| printable(&found.excerpt)),
        exclusion: (is_usual && found.rule != MALFORMED_BODY && path.is_some() && exclusion.check().is_ok())
            .then_some(exclusion),
    }
}

fn has_session(request: &Request) -> bool {
    let is_own_page = |name| {
        let host = request.fields.get(name).and_then(|url| url.split(|byte| *byte == b'/').nth(2));
        host.is_some_and(|host| host.eq_ignore_ascii_case(request.authority.as_bytes()))
    };
    request.fields.has("cookie")
        || request.fields.has("authorization")
        || ["origin", "referer"].into_iter().any(is_own_page)
}

/// RFC 7617 section 2.
fn user_segment(request: &Request, path: &str) -> Option<usize> {
    let (scheme, encoded) = str::from_utf8(request.fields.get("authorization")?).ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let credentials = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, _) = credentials.split_once(':').filter(|(user, _)| !user.is_empty())?;
    path.split('/').skip(1).position(|segment| segment.replace("%40", "@").eq_ignore_ascii_case(user))
}

fn has_word(text: &[u8], words: &[&str]) -> bool {
    let text = String::from_utf8_lossy(text).to_ascii_lowercase();
    words.iter().any(|word| text.contains(word))
}

/// Control characters could command a terminal, and those for the direction of writing could disguise a text.
fn printable(text: &str) -> String {
    starling_base::text::printable(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
}
