//! Generates `/v1/openapi.json` from the table of routes and from the types that its handlers take and return.
//!
//! The doc comments of those types become the descriptions of the schemas.

use std::{collections::BTreeMap, sync::LazyLock};

use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, Query, Request, State},
    response::Response,
};
use http::{HeaderMap, Method, Uri};
use schemars::{
    JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, transform::RecursiveTransform,
};
use serde_json::{Map, Value, json};

use super::{
    ErrorBody,
    extract::{JsonBody, Params},
    router::{Access, Route},
    routes,
};

pub(super) const JSON: &str = "application/json";

pub(super) const BODY_ERRORS: &[(u16, &str)] = &[
    (400, "The body is malformed."),
    (413, "The body is incomplete or larger than 1 MiB."),
    (415, "The body has another media type."),
    (422, "A value is invalid. `field` or the message names it."),
];

pub(super) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The documentation of a route.
#[derive(Default)]
pub(super) struct Operation {
    pub id: &'static str,
    pub summary: &'static str,
    pub notes: Vec<&'static str>,
    pub path_parameters: BTreeMap<&'static str, &'static str>,
    pub headers: Vec<(&'static str, &'static str)>,
    pub query: Option<SchemaFn>,
    /// The request bodies, by media type.
    pub request: Vec<(&'static str, SchemaFn)>,
    /// The bodies of a successful response, by media type.
    pub response: Vec<(&'static str, SchemaFn)>,
    pub statuses: BTreeMap<u16, &'static str>,
}

pub(super) async fn serve() -> Json<&'static Map<String, Value>> {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(document);
    Json(DOCUMENT.as_object().expect("the document is an object"))
}

pub(super) fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

/// The schema of a body that may hold any bytes.
pub(super) fn opaque(_: &mut SchemaGenerator) -> Schema {
    Schema::default()
}

fn document() -> Value {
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
        Access::Editor => (&["bearer"][..], &[starling_base::tokens::Scope::Admin][..]),
        Access::Vendor(vendor, scopes) => (vendor.schemes, scopes),
    };
    // The empty requirement stands for a listener without tokens.
    operation["security"] = schemes.iter().map(|&name| json!({ name: [] })).chain([json!({})]).collect();
    let edit = matches!(route.access, Access::Editor).then_some(super::team::grant::EDIT);
    operation["x-scope"] =
        scopes.iter().map(|scope| scope.as_str()).chain(edit).collect::<Vec<_>>().join(" or ").into();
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

/// An argument or a result of a handler. Most add nothing to the documentation.
pub(super) trait Describe {
    fn describe(_: &mut Operation) {}
}

impl<T: JsonSchema> Describe for Query<T> {
    fn describe(operation: &mut Operation) {
        operation.query = Some(T::json_schema);
    }
}

impl<T: JsonSchema> Describe for Params<T> {
    fn describe(operation: &mut Operation) {
        Query::<T>::describe(operation);
        operation.statuses.insert(422, "A parameter is invalid. `field` or the message names it.");
    }
}

impl<T: JsonSchema> Describe for JsonBody<T> {
    fn describe(operation: &mut Operation) {
        operation.request.push((JSON, schema::<T>));
        operation.statuses.extend(BODY_ERRORS.iter().copied());
    }
}

impl<T: JsonSchema> Describe for Json<T> {
    fn describe(operation: &mut Operation) {
        operation.response.push((JSON, schema::<T>));
    }
}

impl Describe for &str {
    fn describe(operation: &mut Operation) {
        operation.response.push(("text/plain", schema::<String>));
    }
}

impl<T: Describe, E> Describe for Result<T, E> {
    fn describe(operation: &mut Operation) {
        T::describe(operation);
    }
}

/// A body with a status or with headers.
impl<Head, T: Describe> Describe for (Head, T) {
    fn describe(operation: &mut Operation) {
        T::describe(operation);
    }
}

impl<T> Describe for Extension<T> {}
impl<T> Describe for Path<T> {}
impl<T> Describe for State<T> {}
impl Describe for Body {}
impl Describe for HeaderMap {}
impl Describe for Method {}
impl Describe for Request {}
impl Describe for Response {}
impl Describe for Uri {}

/// A handler whose arguments and result describe themselves.
pub(super) trait Signature<Arguments> {
    fn operation() -> Operation;
}

macro_rules! signature {
    ($($argument:ident),*) => {
        impl<H, F, $($argument: Describe),*> Signature<($($argument,)*)> for H
        where
            H: FnOnce($($argument),*) -> F,
            F: Future<Output: Describe>,
        {
            fn operation() -> Operation {
                let mut operation = Operation::default();
                $($argument::describe(&mut operation);)*
                F::Output::describe(&mut operation);
                operation
            }
        }
    };
}

signature!();
signature!(A);
signature!(A, B);
signature!(A, B, C);
signature!(A, B, C, D);
signature!(A, B, C, D, E);
