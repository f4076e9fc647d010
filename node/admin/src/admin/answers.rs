//! Answers the [calls](super::calls) of other nodes.

use futures_util::{FutureExt, future::BoxFuture};
use serde_json::{Value, json};
use starling_api::why::TrialRequest;
use starling_proto::NodeId;
use starling_state::audit::AuditFilter;
use starling_telemetry::recent::Search;

use super::{
    AdminState, Answer, ExaminationRequest,
    announce::DrainCall,
    audit_log,
    calls::{NodeCall, UNKNOWN_REQUEST},
    check, connectors, functions, mesh_settings, overview, purge, roster, rules, services, waf,
};

/// Begins to answer a message, if it holds one kind of call.
type Answerer = for<'a> fn(&'a AdminState, &Value) -> Option<BoxFuture<'a, Answer<Value>>>;

const CALLS: &[Answerer] = &[
    answer::<AuditFilter>,
    answer::<DrainCall>,
    answer::<ExaminationRequest>,
    answer::<Search>,
    answer::<TrialRequest>,
    answer::<audit_log::AuditCopies>,
    answer::<check::listeners::ListenersCall>,
    answer::<check::neighbours::PassedCall>,
    answer::<check::visit::Order>,
    answer::<check::withdrawal::VerdictCall>,
    answer::<connectors::ConnectorsCall>,
    answer::<functions::FunctionsCall>,
    answer::<mesh_settings::DeparturesCall>,
    answer::<overview::ReportCall>,
    answer::<purge::preview::SurveyCall>,
    answer::<roster::RecoverCall>,
    answer::<rules::MatchesCall>,
    answer::<services::origins::OriginsCall>,
    answer::<services::watch::StagedCall>,
    answer::<waf::SettleWaf>,
    answer::<waf::matches::WafEvents>,
];

impl AdminState {
    /// Answers the `Call::Admin` of a peer. The error is a message for the operator.
    #[starling_base::boxed]
    pub async fn answer(&self, from: NodeId, request: &[u8]) -> Result<Vec<u8>, String> {
        let message = serde_json::from_slice(request).map_err(|_| UNKNOWN_REQUEST)?;
        if let Some(DrainCall { draining, body }) = DrainCall::decode(&message) {
            let via = (self.view)().name_of(&from);
            tracing::info!(via, draining, pop = body.pop, "an operator sets a drain through another node");
        }
        let reply = CALLS.iter().find_map(|answer| answer(self, &message)).ok_or(UNKNOWN_REQUEST)?;
        Ok(reply.await.map_err(|error| error.message)?.to_string().into_bytes())
    }
}

fn answer<'a, C: NodeCall>(state: &'a AdminState, message: &Value) -> Option<BoxFuture<'a, Answer<Value>>> {
    let call = C::decode(message)?;
    Some(async move { Ok(json!(call.run(state).await?)) }.boxed())
}

#[cfg(test)]
mod tests {
    use serde::{Serialize, de::DeserializeOwned};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::admin::{check::outcome::Outcome, checker::Verdict, tests::fake::FakeNode};

    /// Asserts that a message of a release is read as this call and no other, and written as it was.
    fn keeps<C: NodeCall>(message: Value) {
        let written = C::decode(&message).expect("it is read").encode();
        assert_eq!(serde_json::from_str::<Value>(&written).unwrap(), message);
        let (_, state) = FakeNode::start([], &CancellationToken::new());
        assert_eq!(CALLS.iter().filter_map(|answer| answer(&state, &message)).count(), 1, "{message}");
    }

    #[tokio::test]
    async fn calls_keep_their_form() {
        let listeners = json!({
            "key": vec![7; 32], "addresses": ["192.0.2.1"], "http": ["0.0.0.0:80"], "https": [],
            "proxies": ["10.0.0.0/8"], "needs_proxy_header": true, "certificates": { "a.test": "awaited" },
        });
        let order =
            json!({ "listeners": listeners, "address": null, "urls": [["http://a.test/", "unstaged"]] });
        keeps::<check::listeners::ListenersCall>(
            json!({ "check": { "listeners": { "service": "a", "hosts": ["a.test"] } } }),
        );
        keeps::<check::neighbours::PassedCall>(json!({ "check": { "passed": { "check": u64::MAX } } }));
        keeps::<check::visit::Order>(json!({ "check": { "visit": order } }));
        keeps::<check::withdrawal::VerdictCall>(json!({ "check": "withdrawn" }));
        keeps::<connectors::ConnectorsCall>(json!({ "connectors": ["office"] }));
        keeps::<overview::ReportCall>(json!("report"));
        keeps::<roster::RecoverCall>(json!("recover"));
        keeps::<rules::MatchesCall>(json!("matches"));
        keeps::<services::watch::StagedCall>(json!("staged"));
        keeps::<waf::SettleWaf>(json!("waf_settle"));
        keeps::<functions::FunctionsCall>(json!({ "functions": null }));
        keeps::<functions::FunctionsCall>(json!({ "functions": "shop/a" }));
        keeps::<mesh_settings::DeparturesCall>(json!({ "settings": true }));
        keeps::<DrainCall>(json!({ "drain": { "draining": true, "body": { "pop": true, "force": false } } }));
        keeps::<waf::matches::WafEvents>(json!({ "waf_events": { "services": ["shop"], "limit": 5 } }));
        keeps::<purge::preview::SurveyCall>(json!({ "survey": { "service": "shop", "selectors": [] } }));
        keeps::<audit_log::AuditCopies>(json!({ "audit_copies": [] }));
        keeps::<AuditFilter>(json!({ "audit": AuditFilter::default() }));
        keeps::<ExaminationRequest>(json!({ "examine": ExaminationRequest::default() }));
        keeps::<TrialRequest>(json!({ "inspect": TrialRequest::default() }));
        keeps::<Search>(json!({ "requests": Search::default() }));
    }

    #[test]
    fn the_answers_of_checks_keep_their_form() {
        fn keeps<T: Serialize + DeserializeOwned>(fixture: Value) {
            assert_eq!(json!(serde_json::from_value::<T>(fixture.clone()).unwrap()), fixture);
        }
        keeps::<Outcome>(
            json!({ "state": "failed", "code": "origin", "status": 500, "subject": "", "detail": [] }),
        );
        keeps::<Verdict>(json!({
            "withdrawn": { "addresses": ["192.0.2.1"], "pops": [{ "region": "eu", "pop": "lon" }] },
            "causes": { "lon-1": { "text": "closed", "remedy": "open it" } },
        }));
    }

    #[tokio::test]
    async fn an_unknown_call_is_refused_in_the_words_that_releases_know() {
        let (_, state) = FakeNode::start([], &CancellationToken::new());
        let refusal = state.answer(NodeId::default(), br#"{"later": 1}"#).await.unwrap_err();
        assert_eq!(refusal, "it does not know this request");
    }
}
