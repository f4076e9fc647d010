//! What the arguments and the result of a handler add to the OpenAPI document.

use std::collections::BTreeMap;

use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, Query, Request},
    response::Response,
};
use http::{HeaderMap, Method, Uri};
use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::extract::{JsonBody, Params};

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
pub(crate) struct Operation {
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

pub(super) fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

/// The schema of a body that may hold any bytes.
pub(super) fn opaque(_: &mut SchemaGenerator) -> Schema {
    Schema::default()
}

/// An argument or a result of a handler. Most add nothing to the documentation.
pub(crate) trait Describe {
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
impl Describe for Body {}
impl Describe for HeaderMap {}
impl Describe for Method {}
impl Describe for Request {}
impl Describe for Response {}
impl Describe for Uri {}

/// A handler whose arguments and result describe themselves.
pub(crate) trait Signature<Arguments> {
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
