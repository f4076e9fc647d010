//! The stages that every request passes, and the filters that a service adds to them.
//!
//! | stage | runs | does |
//! | --- | --- | --- |
//! | [`receive`] | at the client's node | lets a filter answer, applies the [rules](crate::rules), then takes the request as far as it gets without waiting |
//! | [`function`] | at the client's node | gives the request to a function instead, whose own requests begin again |
//! | [`select`] | at every hop | chooses service, bypass, key and variant |
//! | [`source`] | where the origin is asked | asks the bucket or the origin |
//! | [`body`] | at the client's node | applies preconditions, content coding and ranges to a stored response |
//! | [`deliver`] | for every response | edits the head, and attaches the log entry |
//!
//! A new filter is a file in `filters/`, a field of [`ServiceSettings`] and a row in [`ORDER`]. It then applies to hits
//! and misses alike, since both call the same stages.

pub mod body;
pub mod deliver;
pub mod error_page;
mod filters {
    pub mod challenges;
    pub mod devices;
    pub mod header_edits;
    pub mod hsts;
    pub mod https;
    pub mod loops;
    pub mod maintenance;
    pub mod purge;
    pub mod visitors;
}
pub mod function;
pub mod receive;
pub mod select;
pub mod source;
pub mod trial;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use starling_proto::{FieldList, cache::path::Readings};

pub use self::{
    deliver::Delivery,
    filters::{
        challenges::ChallengeAnswers,
        https::to_https,
        loops::{allow_second_pass, is_loop},
        purge::{PurgeGuard, PurgeObserver},
    },
    select::Exchange,
};
use crate::{ServiceSettings, Shared, types::Request};

/// Makes a filter, if the settings of a service or route need it.
type Compile = fn(&Arc<ServiceSettings>) -> Option<Box<dyn Filter>>;

/// The order of the filters in each stage.
const ORDER: &[Compile] = &[
    filters::challenges::compile,
    filters::loops::compile,
    filters::purge::compile,
    filters::https::compile,
    filters::maintenance::compile,
    filters::visitors::compile,
    filters::devices::compile,
    filters::header_edits::compile,
    filters::hsts::compile,
];

/// One feature of a service. No method may block.
trait Filter: Send + Sync {
    /// In `receive`. The request still has its hop-by-hop fields.
    fn request(&self, _shared: &Arc<Shared>, _request: &Request) -> Option<Answer> {
        None
    }

    /// In `select`: whether the request must stay away from the cache.
    fn bypasses(&self, _request: &Request, _path: &Readings<'_>) -> bool {
        false
    }

    /// Edits what the `source` gets. `Vary` selects by the result.
    fn origin_request(&self, _request: &Request, _fields: &mut FieldList, _is_bypassed: bool) {}

    /// In `source`: adds the operator's credentials. The cache never sees them, so it cannot take them for a visitor's.
    fn credentials(&self, _headers: &mut HeaderMap) {}

    /// In `deliver`, also for the node's own responses.
    fn response(&self, _request: &Request, _status: StatusCode, _fields: &mut FieldList) {}
}

/// A filter's own response, which ends the request.
enum Answer {
    Now(Box<Delivery>),
    Later(BoxFuture<'static, Delivery>),
}

impl Answer {
    fn now(response: impl Into<Delivery>) -> Self {
        Self::Now(Box::new(response.into()))
    }
}

/// The filters of a service or route.
pub struct Pipeline(Vec<Box<dyn Filter>>);

impl Pipeline {
    pub fn compile(settings: &Arc<ServiceSettings>) -> Self {
        Self(ORDER.iter().filter_map(|compile| compile(settings)).collect())
    }

    pub fn edit_origin_request(&self, request: &Request, fields: &mut FieldList, is_bypassed: bool) {
        self.0.iter().for_each(|filter| filter.origin_request(request, fields, is_bypassed));
    }
}
