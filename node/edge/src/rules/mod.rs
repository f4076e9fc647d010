//! What a request's rules leave to do after routing: checks that may wait, and their part in the response.

pub mod authenticate;
pub mod checks;
pub mod limiter;
pub(crate) mod link_expiry;
pub mod pacer;
pub mod response;

pub use starling_service::rules::*;
