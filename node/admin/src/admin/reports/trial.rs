//! A request that the rules and the cache only explain.

use std::net::{IpAddr, Ipv4Addr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_edge::{Scheme, types};
use starling_proto::field_list::parse_header;

use crate::admin::{ApiError, target_url};

/// A request that is not sent.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// `https://host/path?query`.
    pub url: String,
    /// The default is GET.
    pub method: Option<String>,
    /// Each is `Name: value`.
    #[serde(default)]
    pub headers: Vec<String>,
    /// The client's address. The default is 203.0.113.1.
    pub ip: Option<IpAddr>,
}

impl TrialRequest {
    pub fn build(&self) -> Result<types::Request, ApiError> {
        let url = target_url(&self.url).map_err(|why| ApiError::field("url", why))?;
        let fields = self.headers.iter().map(|line| parse_header(line)).collect::<Option<_>>();
        let fields = fields.ok_or_else(|| ApiError::field("headers", "a header is `Name: value`"))?;
        let method = self
            .method
            .as_deref()
            .unwrap_or("GET")
            .parse()
            .map_err(|_| ApiError::field("method", "this is no method"))?;
        let scheme = if url.scheme == "https" { Scheme::Https } else { Scheme::Http };
        let peer = (self.ip.unwrap_or(Ipv4Addr::new(203, 0, 113, 1).into()), 0).into();
        Ok(types::Request {
            method,
            ..types::Request::get(scheme, url.authority, url.path_and_query, fields, peer)
        })
    }
}
