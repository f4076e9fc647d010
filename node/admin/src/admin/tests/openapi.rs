//! Holds the served OpenAPI document against the behaviour of the API.

use std::collections::BTreeSet;

use starling_base::tokens::Scope;

use super::*;

async fn document() -> Value {
    let node = Node::start(vec![]).await;
    let (_, document) = node.send("GET", "/v1/openapi.json", &[], "").await;
    node.stop().await;
    document
}

fn operations(document: &Value) -> impl Iterator<Item = (String, &String, &Value)> {
    document["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        item.as_object()
            .unwrap()
            .iter()
            .map(move |(method, operation)| (method.to_uppercase(), path, operation))
    })
}

#[tokio::test]
async fn every_operation_is_named_and_every_reference_resolves() {
    let document = document().await;
    let mut ids = BTreeSet::from([""]);
    for (method, path, operation) in operations(&document) {
        assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{method} {path} needs its own id");
        let mut codes = operation["responses"].as_object().unwrap().keys();
        assert!(codes.any(|code| code.starts_with('2')), "{method} {path} needs a successful status");
    }
    for rest in document.to_string().split("\"$ref\":\"#").skip(1) {
        let (target, _) = rest.split_once('"').unwrap();
        assert!(document.pointer(target).is_some(), "{target} is missing");
        assert!(!target.ends_with('2'), "two types share the name of {target}");
    }
    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["Wait"]["enum"], json!(["accepted", "committed", "applied", "fenced"]));
    assert_eq!(schemas["Purge"]["properties"]["wait"]["default"], "applied");
    assert_eq!(schemas["ServiceSet"]["required"], json!(["name", "id", "problem"]));
}

#[tokio::test]
async fn every_operation_demands_the_token_that_the_document_names() {
    let document = document().await;
    let node = Node::start(Scope::OF_FILE.map(|scope| token(scope.as_str(), scope, None)).into()).await;
    for (method, path, operation) in operations(&document) {
        let path = path.replace(['{', '}'], "") + "?name=shop";
        let (status, _) = node.send(&method, &path, &[], "").await;
        let Some(scopes) = operation["x-scope"].as_str() else {
            let signs_in =
                method == "POST" && (path.starts_with("/v1/session") || path.starts_with("/v1/sign-in"));
            assert_eq!(status, if signs_in { 415 } else { 200 }, "{method} {path}");
            continue;
        };
        assert!(status == 401 || status == 403, "{method} {path}: {status}");
        if operation["security"][0].get("bearer").is_some() {
            for scope in ["purge", "read", "upload"] {
                let bearer = format!("Bearer {scope}");
                let (status, _) = node.send(&method, &path, &[("authorization", &bearer)], "").await;
                assert_eq!(status != 403, scopes.contains(scope), "{method} {path} with {scope}: {status}");
            }
        }
    }
    assert_eq!(node.get("/v1/nothing", &[]).await, StatusCode::NOT_FOUND);
    assert_eq!(node.get("/v1/purge", &[]).await, StatusCode::METHOD_NOT_ALLOWED);
    node.stop().await;
}

#[test]
fn the_schema_of_a_token_names_every_scope() {
    assert_eq!(starling_api::tokens::SCOPES, Scope::ALL.map(Scope::as_str));
}
