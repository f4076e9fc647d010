//! The check by real requests: each host is requested at each node's public addresses, from another node.
//!
//! That node is in another PoP if there is one. A node requests itself if it is alone, shares its address with other
//! nodes, or listens on loopback behind `node.trusted_proxies`.
//!
//! | file | job |
//! | --- | --- |
//! | [`listeners`] | where a node takes visitors |
//! | [`visit`] | one URL at one node, with its redirects |
//! | [`outcome`] | what a response means, and its remedy |
//! | [`survey`] | who requests what, and the second opinion on a node that is out of reach |
//! | [`report`] | the verdict for `services set`, `doctor` and the dashboard |
//! | [`staged`] | whether a staged definition breaks what the current one serves |
//! | [`withdrawal`] | which nodes leave DNS |

mod listeners;
mod outcome;
pub(super) mod report;
mod staged;
mod survey;
mod visit;
mod withdrawal;

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use starling_proto::traffic::Prefix;
use tokio::sync::Semaphore;

pub use self::{
    outcome::CheckState,
    report::{CHECK_TIMEOUT, CheckReport, CheckResult},
};
use super::{AdminState, Answer, ApiError};

/// So many checks of operators, and as many of staged changes, run at a time.
const CHECKS_MAX: usize = 4;

/// A node's part in checks; a cheap handle.
#[derive(Clone)]
pub struct Checker(Arc<Inner>);

struct Inner {
    proxies: Vec<Prefix>,
    needs_proxy_header: bool,
    certificate: Box<dyn Fn(&str) -> HostCertificate + Send + Sync>,
    reports: Semaphore,
    comparisons: Semaphore,
    withdrawal: Mutex<withdrawal::State>,
}

/// Whether a node has a certificate for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum HostCertificate {
    Present,
    Awaited,
    Absent,
}

/// What one node asks of another.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CheckCall {
    /// The node answers once it serves its latest definition of `service`.
    Listeners {
        service: Option<String>,
        hosts: Vec<String>,
    },
    Visit(Box<visit::Order>),
    Withdrawn,
}

impl Checker {
    /// Takes `node.trusted_proxies`, and whether they must send a PROXY header.
    pub fn new(
        proxies: Vec<Prefix>,
        needs_proxy_header: bool,
        certificate: impl Fn(&str) -> HostCertificate + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(Inner {
            proxies,
            needs_proxy_header,
            certificate: Box::new(certificate),
            reports: Semaphore::new(CHECKS_MAX),
            comparisons: Semaphore::new(CHECKS_MAX),
            withdrawal: Mutex::default(),
        }))
    }
}

impl AdminState {
    pub(super) async fn answer_check(&self, call: CheckCall) -> Answer<Value> {
        Ok(match call {
            CheckCall::Listeners { service, hosts } => {
                if let Some(name) = service {
                    self.editor.settle(&name).await;
                }
                json!(self.listeners(&hosts)?)
            }
            CheckCall::Visit(order) => {
                let services = Arc::clone(&self.services.borrow());
                json!(order.run(&services).await)
            }
            CheckCall::Withdrawn => json!(self.checker()?.withdrawal.lock().ask()),
        })
    }

    fn checker(&self) -> Answer<&Inner> {
        let checker =
            self.control.checker().ok_or_else(|| ApiError::unavailable("this node runs no checks"))?;
        Ok(&checker.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_their_answers_keep_their_form() {
        fn keeps<T: Serialize + serde::de::DeserializeOwned>(fixture: Value) {
            assert_eq!(json!(serde_json::from_value::<T>(fixture.clone()).unwrap()), fixture);
        }
        let listeners = json!({
            "key": vec![7; 32], "addresses": ["192.0.2.1"], "http": ["0.0.0.0:80"], "https": [],
            "proxies": ["10.0.0.0/8"], "needs_proxy_header": true, "certificates": { "a.test": "awaited" },
        });
        keeps::<Vec<CheckCall>>(json!([
            { "listeners": { "service": "a", "hosts": ["a.test"] } },
            { "visit": { "listeners": listeners, "address": null, "urls": [["http://a.test/", "unstaged"]] } },
            "withdrawn",
        ]));
        keeps::<outcome::Outcome>(
            json!({ "state": "failed", "code": "origin", "status": 500, "subject": "", "detail": [] }),
        );
        keeps::<withdrawal::Verdict>(json!({
            "withdrawn": { "addresses": ["192.0.2.1"], "pops": [{ "region": "eu", "pop": "lon" }] },
            "causes": { "lon-1": { "text": "closed", "remedy": "open it" } },
        }));
    }
}
