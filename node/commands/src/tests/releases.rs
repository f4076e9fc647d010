//! Tests what a command says when the node runs another release.

use super::{purge::node, *};

/// The message of a command whose request a node of this release refuses.
fn refused(release: Option<&str>, status: u16, message: &str) -> String {
    let body = json!({ "error": { "code": "any", "message": message } }).to_string();
    let field = release.map(|version| format!("starling-version: {version}\r\n")).unwrap_or_default();
    let (address, _) =
        node(format!("HTTP/1.1 {status} -\r\n{field}content-length: {}\r\n\r\n{body}", body.len()));
    let command = parse(&format!("starling records --admin {address}")).unwrap();
    command::dispatch(command, &PROGRAM).unwrap_err().to_string()
}

#[test]
fn a_refusal_names_the_release_only_of_a_node_that_lacks_something() {
    let (route, key) = ("see /v1/openapi.json", "the body is invalid: unknown field `soon`");
    let cannot = "which cannot answer that; nothing was changed";
    assert_eq!(refused(None, 404, route), format!("this node runs an earlier release, {cannot}"));
    assert_eq!(
        refused(Some("0.1.0"), 405, route),
        format!("this node runs an earlier release (0.1.0), {cannot}")
    );
    assert_eq!(
        refused(None, 422, key),
        format!("{key}; this node runs an earlier release, which may lack it")
    );
    assert!(refused(None, 422, "guess: there is no such key in `rules[0]`").ends_with("which may lack it"));

    assert_eq!(refused(None, 404, "there is no service shop"), "there is no service shop");
    for release in [env!("CARGO_PKG_VERSION"), "0.100.0", "9.0.0"] {
        assert_eq!(refused(Some(release), 422, key), key);
    }
}
