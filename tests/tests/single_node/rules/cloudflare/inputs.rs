//! The forms of an export.

use super::*;

async fn import(files: &[(&str, String)]) -> Output {
    import_files(ZONE, "http://127.0.0.1:9", files).await
}

fn blocks(expression: &str) -> Value {
    ruleset("http_request_firewall_custom", json!([rule(expression, "block", Value::Null)]))
}

#[tokio::test]
async fn every_form_of_an_export_gives_the_same_service() {
    let one = blocks("not ssl");
    let other =
        ruleset("http_request_origin", json!([rule("ssl", "route", json!({ "origin": { "port": 8 } }))]));
    let unused = json!({ "success": false, "result": null, "errors": [{ "code": 10003, "message": "could not find entrypoint ruleset in the http_ratelimit phase" }] });
    let expected = import(&[("", envelope(&one)), ("", envelope(&other))]).await;
    assert_has(&expected.stdout, &["respond = 403", "http://127.0.0.1:8"]);
    for texts in [
        vec![other.to_string(), format!("\u{feff}{one:#}\r\n"), unused.to_string()],
        vec![json!([one, other, { "kind": "zone", "phase": "http_ratelimit" }]).to_string()],
        vec![envelope(&json!([one, other]))],
        vec![format!("{}\n{}", envelope(&one), envelope(&other))],
        vec![format!("[{}, {}]", envelope(&one), envelope(&other))],
    ] {
        let found = import(&Vec::from_iter(texts.iter().map(|text| ("", text.clone())))).await;
        assert_eq!((found.code, &found.stdout), (Some(0), &expected.stdout), "{texts:?}: {}", found.stderr);
    }
}

#[tokio::test]
async fn an_incomplete_export_gives_no_service() {
    let listed = ("", envelope(&blocks("ip.src in $bad")));
    let page = json!({ "result": [{ "ip": "192.0.2.1" }], "result_info": { "cursors": { "after": "x" } } })
        .to_string();
    let execute =
        ruleset("http_request_firewall_custom", json!([rule("true", "execute", json!({ "id": "abc" }))]));
    for (files, reason) in [
        (vec![("", String::new())], "is empty"),
        (vec![("", "<html>".to_owned())], "not JSON"),
        (vec![("", listed.1[..100].to_owned())], "not JSON"),
        (vec![("", envelope(&json!([])))], "no ruleset"),
        (vec![("", envelope(&json!([{ "action": "block", "filter": {} }])))], "not a ruleset"),
        (
            vec![("", envelope(&json!([{ "id": "1", "kind": "zone", "phase": "http_ratelimit" }])))],
            "only lists rulesets",
        ),
        (
            vec![(
                "",
                json!({ "success": false, "errors": [{ "message": "Authentication error" }] }).to_string(),
            )],
            "Authentication error",
        ),
        (vec![("", envelope(&execute))], "\"abc\", which the files lack"),
        (vec![listed.clone(), listed.clone()], "two entry points"),
        (vec![listed.clone()], "--list bad=FILE"),
        (vec![listed.clone(), ("bad", page)], "a further page"),
        (vec![listed.clone(), ("bad", envelope(&json!([{ "id": "1" }])))], "an item without"),
    ] {
        let Output { code, stdout, stderr } = import(&files).await;
        assert!(
            code == Some(1) && stdout.is_empty() && stderr.contains(reason),
            "{reason}: {stdout}{stderr}"
        );
    }
}
