//! One client's request must not change what another client gets: poisoning, deception and denial by cache.
//!
//! Each test plays an attacker, then a victim who asks for the same thing innocently. The origins here are as
//! careless as real ones: they reflect, they honour odd fields, they answer errors.

mod control;
mod denial;
mod methods;
mod paths;
mod private;
mod ranges;
mod responses;
pub mod spellings;
mod unkeyed;
mod variants;

use starling_tests::{Node, Received, Reply, TestOrigin};

/// A scripted origin with a node in front of it.
async fn fixture(handler: impl Fn(&Received) -> Reply + Send + Sync + 'static) -> (TestOrigin, Node) {
    let origin = TestOrigin::start(handler).await;
    let node = Node::before(&origin).await;
    (origin, node)
}

/// Reflects the whole request in a cacheable page.
fn reflect(request: &Received) -> Reply {
    let fields: String = request
        .headers
        .iter()
        .map(|(name, value)| format!("{}: {value}\n", name.to_ascii_lowercase()))
        .collect();
    let body = format!(
        "{} {}\n{fields}\n{}",
        request.method,
        request.target,
        String::from_utf8_lossy(&request.body)
    );
    Reply::cacheable(body)
}
