//! A request leaves the front with at most one `Cookie` line.

use starling_proto::FieldList;

/// HTTP/2 and HTTP/3 split the field into crumbs (RFC 9113 section 8.2.3). In HTTP/1.1, an origin that reads only the first
/// line would answer for other cookies than the cache key has.
#[inline]
pub(crate) fn join_cookies(fields: &mut FieldList) {
    if fields.all("cookie").nth(1).is_some() {
        let cookie = fields.all("cookie").collect::<Vec<_>>().join(&b"; "[..]);
        fields.set("cookie", cookie);
    }
}
