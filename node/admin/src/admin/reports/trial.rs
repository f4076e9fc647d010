//! A request that the rules and the cache only explain.

use std::net::Ipv4Addr;

use starling_api::why::TrialRequest;
use starling_edge::{Scheme, types};
use starling_inputs::urls::target_url;
use starling_proto::field_list::parse_header;

use crate::admin::ApiError;

pub fn request_of(trial: &TrialRequest) -> Result<types::Request, ApiError> {
    let url = target_url(&trial.url).map_err(|why| ApiError::field("url", why))?;
    let fields = trial.headers.iter().map(|line| parse_header(line)).collect::<Option<_>>();
    let fields = fields.ok_or_else(|| ApiError::field("headers", "a header is `Name: value`"))?;
    let method = trial
        .method
        .as_deref()
        .unwrap_or("GET")
        .parse()
        .map_err(|_| ApiError::field("method", "this is no method"))?;
    let scheme = if url.scheme == "https" { Scheme::Https } else { Scheme::Http };
    let peer = (trial.ip.unwrap_or(Ipv4Addr::new(203, 0, 113, 1).into()), 0).into();
    Ok(types::Request {
        method,
        ..types::Request::get(scheme, url.authority, url.path_and_query, fields, peer)
    })
}
