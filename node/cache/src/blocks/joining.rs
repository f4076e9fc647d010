//! Which bodies can be put together from ranges.

use http::header;
use starling_proto::{
    cache::{StoredHead, encoding::Coding, key::split_query, packed::Lines, version},
    purge::Purged,
};
use starling_service::{RoutedRequest, service::Service};
use starling_store::Object;

use crate::{reply::Reply, state::Cache, upstream::Upstream};

/// A body or range of up to this length takes one fetch, whatever its readers do.
pub const SMALL_BYTES_MAX: u64 = 4 << 20;
/// Sums of offsets cannot overflow below this.
const TOTAL_BYTES_MAX: u64 = 1 << 60;
/// A shorter token could be guessed.
const TOKEN_BYTES_MIN: usize = 16;
/// A number in a name is at most as long as a date.
const NAME_DIGITS_MAX: usize = 8;

/// Whether ranges of further responses may be joined to this one.
pub fn can_join(service: &Service, head: &StoredHead, total: Option<u64>) -> bool {
    total.is_some_and(|total| {
        head.status == 200
            && total <= TOTAL_BYTES_MAX
            && (version::is_identified(head, total) || (service.is_immutable && version::has_ranges(head)))
    })
}

/// Whether a fill may stop early, because the origin has also offered ranges.
pub fn can_cut(service: &Service, head: &StoredHead, total: Option<u64>) -> bool {
    version::has_ranges(head) && can_join(service, head, total)
}

pub fn is_resumable(service: &Service, object: &Object) -> bool {
    object.coding == Coding::Identity && can_join(service, &object.head, object.body.total())
}

/// Whether the object is fetched in blocks as a rule, and not only to repair it.
pub fn is_in_blocks(service: &Service, object: &Object) -> bool {
    is_large(object.body.total()) && is_resumable(service, object)
}

/// Whether the object is one range that nothing can be joined to. It serves only requests within that range.
pub fn is_lone_piece(service: &Service, object: &Object) -> bool {
    object.body.inline().is_none()
        && object.body.total().is_some()
        && !is_resumable(service, object)
        && object.body.gaps(0..u64::MAX) > 0
}

/// Whether the origin may refuse the same request later, as it does with a link that expires or works once. Such a download takes
/// as few requests as it can. A query without a named value, such as `?1699999999`, only tells versions apart.
pub fn may_be_link(request: &RoutedRequest, head: &StoredHead) -> bool {
    head.rules.no_cache || split_query(request.origin_target()).1.is_some_and(|query| query.contains('='))
}

/// Whether the node counts on the origin to answer a request again. If not, the response stays open while its reader pauses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Repeatable {
    Yes,
    /// The path seems to have a token. That looks like the hash in the name of a public file, so the file is still sharded, and
    /// only a limited number of such responses wait.
    Perhaps,
    /// The URL [may be a link](may_be_link).
    No,
}

impl Repeatable {
    pub fn of(service: &Service, request: &RoutedRequest, head: &StoredHead) -> Self {
        if may_be_link(request, head) {
            Self::No
        } else if !service.is_immutable && has_token(split_query(request.origin_target()).0) {
            Self::Perhaps
        } else {
            Self::Yes
        }
    }
}

/// Whether a path has a long word with a digit or a capital, as a UUID has, and a signature in hexadecimal or Base64.
fn has_token(path: &str) -> bool {
    path.split(['/', '.']).any(|word| {
        word.len() >= TOKEN_BYTES_MIN
            && word.bytes().any(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase())
            && !is_name(word)
    })
}

/// Whether a text consists of words and short numbers, such as `Holiday-Video-2026`.
fn is_name(text: &str) -> bool {
    let is_word = |piece: &str| matches!(piece.as_bytes(), [first, rest @ ..] if first.is_ascii_alphabetic() && rest.iter().all(u8::is_ascii_lowercase));
    let is_number =
        |piece: &str| piece.len() <= NAME_DIGITS_MAX && piece.bytes().all(|byte| byte.is_ascii_digit());
    let pieces = || text.split("%20").flat_map(|piece| piece.split(['-', '_', '+']));
    pieces().any(is_word) && pieces().all(|piece| is_word(piece) || is_number(piece))
}

pub fn is_large(total: Option<u64>) -> bool {
    total.is_some_and(|total| total > SMALL_BYTES_MAX)
}

/// Whether the blocks of this reply enter the cache. Those of another node's shard only pass through, unless they are popular.
pub fn are_kept(object: &Object, upstream: &Upstream, reply: &Reply) -> bool {
    !is_large(object.body.total()) || (!object.body.is_transient() && upstream.keeps_copy(&object.key, reply))
}

impl Cache {
    /// Whether a response with these fields is of the object's body. A purge withdraws the promise that it never changes.
    pub(crate) fn is_same_version(
        &self,
        service: &Service,
        object: &Object,
        fields: &impl Lines,
        total: Option<u64>,
    ) -> bool {
        let head = &object.head;
        let coding = header::CONTENT_ENCODING;
        let is_validated =
            total.is_some_and(|total| version::is_identified(head, total)) && version::is_same(head, fields);
        total == object.body.total()
            && head.headers.lines(&coding).eq(fields.lines(&coding))
            && (is_validated || (service.is_immutable && self.store.purged(object) == Purged::No))
    }
}

#[cfg(test)]
mod tests {
    use super::has_token;

    #[test]
    fn signatures_and_uuids_are_tokens_and_words_are_not() {
        assert!(has_token("/p/5e814704a28d9bc1914ff19fa0c4a00a/film.mp4"));
        assert!(has_token("/s/_eXNcCidu-kzWRmAbTBBNw/film.mp4"));
        assert!(has_token("/exports/123e4567-e89b-12d3-a456-426614174000.zip"));
        assert!(has_token("/d/4821-0937-5566-1204/film.mp4"));
        assert!(has_token("/d/export-48210937556612.zip"));
        assert!(!has_token("/films/Holiday-Video-2026.mp4"));
        assert!(!has_token("/Annual%20Meeting_20260308/part_1.mp4"));
        assert!(!has_token("/films/2026/a-long-day-in-the-country.mp4"));
    }
}
