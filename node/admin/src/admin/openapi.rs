//! Generates `/v1/openapi.json` from the table of routes and from the types that its handlers take and return.
//!
//! The doc comments of those types become the descriptions of the schemas.

use std::{collections::BTreeMap, sync::LazyLock};

use schemars::{Schema, SchemaGenerator, generate::SchemaSettings, transform::RecursiveTransform};
use serde_json::{Map, Value, json};
use starling_api::error::ErrorBody;
use starling_base::tokens::Scope;

use super::{
    describe::{JSON, Operation, SchemaFn, schema},
    routes::{
        self,
        row::{Access, Route},
    },
};

pub(super) fn document() -> &'static Map<String, Value> {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(generate);
    DOCUMENT.as_object().expect("the document is an object")
}

fn generate() -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .with_transform(RecursiveTransform(plain_enum));
    // A field that a request may omit is always present in a response, so each direction has its own generator.
    let mut inputs = settings.clone().for_deserialize().into_generator();
    let mut outputs = settings.for_serialize().into_generator();
    let mut paths = json!({});
    for route in routes::all() {
        paths[route.path.replace("{*", "{")][route.method.as_str().to_lowercase()] =
            operation(&route, &mut inputs, &mut outputs);
    }
    let mut schemas = outputs.take_definitions(true);
    for (name, schema) in inputs.take_definitions(true) {
        debug_assert!(
            schemas.get(&name).is_none_or(|other| *other == schema),
            "two schemas are called {name}"
        );
        schemas.insert(name, schema);
    }
    let key = |name, text| json!({ "type": "apiKey", "in": "header", "name": name, "description": text });
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Starling admin API",
            "version": "1",
            "description": "This API operates a node and its mesh. Without tokens it is open, on loopback only.",
        },
        "paths": paths,
        "components": { "schemas": schemas, "securitySchemes": {
            "bearer": { "type": "http", "scheme": "bearer", "description": "A token of [[admin.tokens]] or /v1/tokens." },
            "x-auth-key": key("X-Auth-Key", "Older Cloudflare clients send the token here."),
            "fastly-key": key("Fastly-Key", "Fastly clients send the token here."),
            "sigv4": key("Authorization", "AWS SigV4: the token's name is the access key id, and the token the secret."),
            "edgegrid": key("Authorization", "EdgeGrid: the token's name is the client token, and the token the secret."),
        } },
    })
}

fn operation(route: &Route, inputs: &mut SchemaGenerator, outputs: &mut SchemaGenerator) -> Value {
    let Operation { id, summary, notes, request, .. } = &route.operation;
    let mut operation = json!({
        "operationId": id,
        "summary": summary,
        "security": [],
        "parameters": parameters(route, inputs),
        "responses": responses(route, outputs),
    });
    if !notes.is_empty() {
        operation["description"] = notes.join(" ").into();
    }
    if !request.is_empty() {
        operation["requestBody"] = json!({ "required": true, "content": content(request, inputs) });
    }
    let (schemes, scopes) = match route.access {
        Access::Public => return operation,
        Access::Global(scopes) | Access::PerService(scopes) => (&["bearer"][..], scopes),
        Access::Editor => (&["bearer"][..], &[Scope::Admin, Scope::Edit][..]),
        Access::Vendor(vendor, scopes) => (vendor.schemes, scopes),
    };
    // The empty requirement stands for a listener without tokens.
    operation["security"] = schemes.iter().map(|&name| json!({ name: [] })).chain([json!({})]).collect();
    operation["x-scope"] = scopes.iter().map(|scope| scope.as_str()).collect::<Vec<_>>().join(" or ").into();
    operation
}

fn parameters(route: &Route, inputs: &mut SchemaGenerator) -> Vec<Value> {
    let mut all = Vec::new();
    let mut add = |name: &str, place: &str, required: bool, text: Option<&str>, schema: &Value| {
        let mut parameter = json!({ "name": name, "in": place, "required": required, "schema": schema });
        if let Some(text) = text {
            parameter["description"] = text.into();
        }
        all.push(parameter);
    };
    let string = json!({ "type": "string" });
    for capture in route.path.split('/').filter(|segment| segment.starts_with('{')) {
        let name = capture.trim_matches(['{', '*', '}']);
        add(name, "path", true, route.operation.path_parameters.get(name).copied(), &string);
    }
    for (name, text) in &route.operation.headers {
        add(name, "header", false, Some(text), &string);
    }
    let query = route.operation.query.map(|query| query(inputs).to_value()).unwrap_or_default();
    for (name, field) in query["properties"].as_object().into_iter().flatten() {
        let required = query["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
        let mut schema = field.clone();
        // An `Option` has the types `[T, "null"]`, but a query has no null.
        if let Some(kind) = field["type"].get(0) {
            schema["type"] = kind.clone();
        }
        add(name, "query", required, field["description"].as_str(), &schema);
    }
    all
}

fn responses(route: &Route, outputs: &mut SchemaGenerator) -> Map<String, Value> {
    let success = content(&route.operation.response, outputs);
    let (failure, other) = match route.access {
        Access::Public if route.method.is_safe() => (success.clone(), None),
        Access::Vendor(vendor, _) => (Map::new(), Some(vendor.errors)),
        _ => (content(&[(JSON, schema::<ErrorBody>)], outputs), Some("The request failed. `code` says why.")),
    };
    let mut statuses: BTreeMap<_, _> =
        route.operation.statuses.iter().map(|(code, text)| (code.to_string(), *text)).collect();
    if let Some(other) = other {
        let forbidden = match route.access {
            Access::Global(_) => {
                "The token lacks the scope or is limited to some services, or a foreign web page sent the request."
            }
            _ => "The token lacks the scope or the service, or a foreign web page sent the request.",
        };
        let errors = [("401", "The token is missing or unknown."), ("403", forbidden), ("default", other)];
        statuses.extend(errors.map(|(code, text)| (code.to_owned(), text)));
    }
    let response = |(code, text): (String, &str)| {
        let mut response = json!({ "description": text });
        let content = if code.starts_with('2') { &success } else { &failure };
        if !content.is_empty() {
            response["content"] = json!(content);
        }
        (code, response)
    };
    statuses.into_iter().map(response).collect()
}

fn content(bodies: &[(&str, SchemaFn)], generator: &mut SchemaGenerator) -> Map<String, Value> {
    bodies.iter().map(|(kind, schema)| ((*kind).to_owned(), json!({ "schema": schema(generator) }))).collect()
}

/// Rewrites a `oneOf` of documented constants as an `enum`, which client generators understand.
fn plain_enum(schema: &mut Schema) {
    let Some(variants) = schema.get("oneOf").and_then(Value::as_array) else { return };
    let mut text = schema.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut names = Vec::new();
    for variant in variants {
        match (variant["const"].as_str(), variant["enum"].as_array()) {
            (Some(name), _) => {
                text += &format!("\n- `{name}`: {}", variant["description"].as_str().unwrap_or_default());
                names.push(json!(name));
            }
            (None, Some(undocumented)) => names.extend_from_slice(undocumented),
            (None, None) => return,
        }
    }
    *schema = schemars::json_schema!({ "type": "string", "enum": names, "description": text });
}
