//! Tests of one edge without a mesh, in virtual time. `node` is their fixture, and the origin is that of the process tests.

mod actions;
mod client;
mod conditional;
mod credentials;
pub mod definition;
mod encoding;
mod errors;
mod guards;
mod guesses;
mod lifetimes;
mod mirrors;
pub mod node;
mod partial;
mod presets;
mod purges;
mod reuse;
mod services;
mod sessions;
mod sharing;
mod stale;
mod strangers;
mod streaming;
mod tokens;
mod transparency;

use starling_tests::{Received, Reply};

/// A cacheable response that repeats the target and the cookies.
fn echo(request: &Received) -> Reply {
    Reply::cacheable(format!("{} {}", request.target, request.joined("cookie")).trim_end().to_owned())
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
