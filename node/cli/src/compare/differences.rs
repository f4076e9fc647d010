//! What the responses of the old server and the node disagree on.

use std::collections::{BTreeSet, HashMap};

use serde::Serialize;

use super::response::{Body, Response};

const EXCERPT_BYTES: usize = 100;
/// An excerpt begins so far before the first byte that differs.
const CONTEXT_BYTES: usize = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    Failure,
    Status,
    Body,
    MissingHeader,
    ChangedHeader,
    AddedHeader,
}

/// Differences with the same kind and subject form a group.
pub(super) struct Difference {
    pub kind: Kind,
    pub subject: String,
    pub old: String,
    pub new: String,
}

impl Difference {
    /// Whether two responses of one server may differ so.
    pub fn may_be_chance(&self) -> bool {
        self.kind != Kind::AddedHeader && (self.kind != Kind::MissingHeader || self.subject == "set-cookie")
    }
}

pub(super) fn of_failure(old: &Result<Response, String>, new: &Result<Response, String>) -> Difference {
    let subject = match (old, new) {
        (Err(_), Err(_)) => "both servers",
        (Err(_), _) => "the old server",
        _ => "the node",
    };
    let [old, new] =
        [old, new].map(|result| result.as_ref().map_or_else(String::clone, |one| one.status.to_string()));
    Difference { kind: Kind::Failure, subject: subject.to_owned(), old, new }
}

/// `again` is a second response of the old server. What differs between its two is left out.
pub(super) fn between(old: &Response, new: &Response, again: Option<&Response>) -> Vec<Difference> {
    if old.status != new.status {
        if let Some(again) = again.filter(|again| again.status == new.status) {
            return between(again, new, None);
        }
        let subject = format!("{} -> {}", old.status, new.status);
        let [old, new] = [old, new].map(|one| one.headers.get("location").cloned().unwrap_or_default());
        return vec![Difference { kind: Kind::Status, subject, old, new }];
    }
    let again = again.filter(|again| again.status == old.status).unwrap_or(old);
    let mut found = Vec::new();
    for name in old.headers.keys().chain(new.headers.keys()).collect::<BTreeSet<_>>() {
        let [before, after, repeated] = [old, new, again].map(|one| one.headers.get(name));
        let kind = match (before, after, repeated) {
            _ if after == before || after == repeated => continue,
            (Some(before), Some(after), Some(repeated)) if before != repeated => {
                let texts = [before, after, repeated].map(String::as_bytes);
                if stable_difference(texts, |byte| !byte.is_ascii_alphanumeric()).is_none() {
                    continue;
                }
                Kind::ChangedHeader
            }
            (None, ..) => Kind::AddedHeader,
            (_, None, _) => Kind::MissingHeader,
            _ => Kind::ChangedHeader,
        };
        let [old, new] = [before, after].map(|value| value.cloned().unwrap_or_default());
        found.push(Difference { kind, subject: name.clone(), old, new });
    }
    if let Some([before, after]) = of_bodies(&old.body, &new.body, &again.body) {
        let kind =
            old.headers.get("content-type").and_then(|kind| kind.split(';').next()).unwrap_or("no type");
        found.push(Difference {
            kind: Kind::Body,
            subject: format!("{}, {kind}", old.status),
            old: before,
            new: after,
        });
    }
    found
}

/// Describes both bodies where they first differ.
fn of_bodies(old: &Body, new: &Body, again: &Body) -> Option<[String; 2]> {
    let is_same = |a: &Body, b: &Body| {
        a.hash == b.hash && a.is_partial == b.is_partial && a.size.zip(b.size).is_none_or(|(a, b)| a == b)
    };
    if is_same(old, new) || is_same(again, new) {
        return None;
    }
    let places = match (is_same(old, again), is_text(&old.start)) {
        (false, true) => {
            let texts = [old, new, again].map(|body| &body.start[..]);
            stable_difference(texts, |byte| b"\n>,".contains(&byte))?
        }
        // Of changing bytes that are no text, only the rough size can be compared.
        (false, false)
            if new.bytes * 2 >= old.bytes.min(again.bytes) && new.bytes <= old.bytes.max(again.bytes) * 2 =>
        {
            return None;
        }
        _ => [old.start.iter().zip(&new.start).take_while(|(a, b)| a == b).count(); 2],
    };
    Some([describe(old, places[0]), describe(new, places[1])])
}

/// Cuts the old, the new and the repeated text into pieces. The new one must have the pieces that both others share, and not
/// many more of its own than they have. If it does not, this returns a place in the old text and one in the new.
fn stable_difference(texts: [&[u8]; 3], ends_piece: fn(u8) -> bool) -> Option<[usize; 2]> {
    let pieces = |side: usize| texts[side].split_inclusive(move |byte| ends_piece(*byte));
    let mut counts = HashMap::<&[u8], [u32; 3]>::new();
    for side in 0..3 {
        pieces(side).for_each(|piece| counts.entry(piece).or_default()[side] += 1);
    }
    let sum = |of: fn(&[u32; 3]) -> u32| counts.values().map(of).sum::<u32>();
    let varying = sum(|[old, _, again]| old.abs_diff(*again));
    let lacking = |[old, new, again]: &[u32; 3]| old.min(again).saturating_sub(*new);
    let added = |[old, new, again]: &[u32; 3]| new.saturating_sub(*old.max(again));
    // The old server's two texts each count in `varying`, which leaves room for chance.
    if sum(lacking) == 0 && sum(added) <= varying {
        return None;
    }
    let is_lacking = sum(lacking) > 0;
    let (side, is_wrong): (usize, fn(&[u32; 3]) -> u32) = if is_lacking { (0, lacking) } else { (1, added) };
    let number = pieces(side).position(|piece| is_wrong(&counts[piece]) > 0)?;
    Some([0, 1].map(|side| pieces(side).take(number).map(<[u8]>::len).sum()))
}

fn is_text(bytes: &[u8]) -> bool {
    !bytes.iter().take(1024).any(|byte| matches!(byte, 0..9 | 14..27))
}

fn describe(body: &Body, at: usize) -> String {
    let size = body.size.map_or_else(|| format!("more than {}", body.bytes), |size| size.to_string());
    if at >= body.start.len() && (body.is_partial || body.bytes > at as u64) {
        return format!("{size} bytes, with the same first {at}");
    }
    if !is_text(&body.start) {
        return format!("{size} bytes, which differ from byte {at} on");
    }
    let rest = &body.start[at.saturating_sub(CONTEXT_BYTES)..];
    format!(
        "{size} bytes, near byte {at}: {:?}",
        String::from_utf8_lossy(&rest[..rest.len().min(EXCERPT_BYTES)])
    )
}

#[cfg(test)]
mod tests {
    use super::{super::response::Source, *};

    fn page(policy: &str, text: &str) -> Response {
        let (bytes, hash) = (text.len() as u64, blake3::hash(text.as_bytes()));
        let body = Body { start: text.into(), bytes, hash, is_partial: false, size: Some(bytes) };
        Response {
            status: 200,
            headers: [("policy".to_owned(), policy.to_owned())].into(),
            body,
            source: Source::Origin,
            local_target: None,
        }
    }

    #[test]
    fn what_changes_between_any_two_requests_hides_no_other_difference() {
        let with = |token: &str, source: &str, text: &str| {
            page(&format!("{source} 'nonce-{token}'"), &format!("<input value={token}><p>{text}</p>"))
        };
        let (old, again) = (with("a1", "self", "Hello"), with("b2", "self", "Hello"));
        for (new, expected) in [
            (with("c3", "self", "Hello"), &[][..]),
            (with("c3", "*", "Hello"), &[Kind::ChangedHeader]),
            (with("c3", "self", "Sign in"), &[Kind::Body]),
            (with("c3", "self", "Hello</p><p>a</p><p>b</p><p>c"), &[Kind::Body]),
            (page("self 'nonce-c3'", ""), &[Kind::Body]),
        ] {
            let found: Vec<_> = between(&old, &new, Some(&again)).iter().map(|one| one.kind).collect();
            assert_eq!(found, expected, "{}", String::from_utf8_lossy(&new.body.start));
        }
    }
}
