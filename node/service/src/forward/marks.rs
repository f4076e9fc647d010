//! What a node adds to the requests that it passes on, so that one which an origin sends back ends (RFC 8586).

use http::Version;
use starling_origin::forwarding::Vias;
use starling_proto::{FieldList, cache::fields};

/// Stands in `CDN-Loop` for the nodes that [`allow_second_pass`] removed.
const SECOND_PASS: &str = "derived.starling";

pub struct Marks {
    /// This node's member of `Via`, by the version that the client spoke.
    pub via: Vias,
    /// This process's member of `CDN-Loop`.
    loop_mark: String,
}

impl Marks {
    /// Unlike the node's name, `process_id` must be unique.
    pub fn new(node: &str, process_id: u64) -> Self {
        Self { via: Vias::of(node), loop_mark: format!("{process_id:016x}.starling") }
    }

    /// Adds `Via` and `CDN-Loop` (RFC 9110 section 7.6.3, RFC 8586 section 2).
    pub fn add_to(&self, version: Version, fields: &mut FieldList) {
        fields.add("via", self.via.member(version));
        fields.add("cdn-loop", &self.loop_mark);
    }

    /// Whether this process has seen the request before.
    #[inline]
    pub fn is_loop(&self, request: &FieldList) -> bool {
        let members = request.all("cdn-loop").flat_map(|line| line.split(|byte| *byte == b','));
        let mut ids = members.filter_map(|member| member.split(|byte| *byte == b';').next());
        ids.any(|id| id.trim_ascii() == self.loop_mark.as_bytes())
    }
}

/// Lets the request for an original pass the nodes that the request for its derived object has passed. This works once for
/// a request, so that a real loop still ends.
pub fn allow_second_pass(request: &mut FieldList) {
    let members = || request.all("cdn-loop").flat_map(fields::list);
    if !members().any(|member| member == SECOND_PASS.as_bytes()) {
        let others = members().filter(|member| !member.ends_with(b".starling"));
        let kept = others.chain([SECOND_PASS.as_bytes()]).collect::<Vec<_>>().join(&b", "[..]);
        request.set("cdn-loop", kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_pass_keeps_other_networks_and_is_the_last() {
        let mut request =
            FieldList::from_iter([("cdn-loop", "other; v=1, a.starling"), ("cdn-loop", "b.starling")]);
        allow_second_pass(&mut request);
        request.add("cdn-loop", "c.starling");
        allow_second_pass(&mut request);
        assert_eq!(
            Vec::from_iter(request.all("cdn-loop")),
            [&b"other; v=1, derived.starling"[..], b"c.starling"]
        );
    }
}
