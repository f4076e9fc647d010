//! What the steps of the exit read.

use starling_cache::{Exchange, Requester};
use starling_proto::cache::key::PrimaryKey;
use starling_service::{RoutedRequest, rules::Protection, service::Service};

use crate::node::Node;

/// What is known of a request when its response leaves.
pub struct Exit<'a> {
    pub node: &'a Node,
    pub protection: &'a Protection,
    pub service: Option<&'a Service>,
    pub request: &'a RoutedRequest,
    pub requester: &'a Requester,
    pub key: Option<&'a PrimaryKey>,
}

impl<'a> Exit<'a> {
    #[inline]
    pub fn of(
        node: &'a Node,
        protection: &'a Protection,
        exchange: Exchange<'a>,
        requester: &'a Requester,
    ) -> Self {
        let Exchange { service, request, key, .. } = exchange;
        Self { node, protection, service: Some(service), request, requester, key: Some(key) }
    }
}
