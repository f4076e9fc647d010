//! Ends a request that an origin has sent back to this node (RFC 8586).

use starling_proto::{FieldList, cache::fields};

use crate::{Shared, types::Request};

/// Stands in `CDN-Loop` for the nodes that [`allow_second_pass`] removed.
const SECOND_PASS: &str = "derived.starling";

/// Whether this process has seen the request before.
pub fn is_loop(shared: &Shared, request: &Request) -> bool {
    let members = request.fields.all("cdn-loop").flat_map(|line| line.split(|byte| *byte == b','));
    let mut ids = members.filter_map(|member| member.split(|byte| *byte == b';').next());
    ids.any(|id| id.trim_ascii() == shared.loop_mark.as_bytes())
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
