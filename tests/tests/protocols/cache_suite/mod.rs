//! The public HTTP cache test suite (cache-tests.fyi) against one node; see `tests/cache-suite/README.md`.
//!
//! The suite tests the rule of RFC 9111, which `policy.shared = "stated"` selects. With it, no required test may fail unless it
//! is refused on purpose, and the number of passing optimal tests may not fall. The score of the default may not fall either.

mod both_paths;
mod score;
mod suite;

use std::collections::BTreeMap;

use starling_tests::Node;

use score::{Kind, Score};
use suite::{Suite, SuiteOrigin};

/// Optimal tests that pass. Raise it when more do; it is never lowered without a reason in the changelog.
const OPTIMAL_HELD: usize = 87;

#[tokio::test(flavor = "multi_thread")]
async fn the_public_suite_finds_no_failure_but_the_refusals() {
    let suite = Suite::installed().await;
    let origin = suite.origin().await;
    let node = node_before(&origin, "policy.shared = 'stated'").await;
    if let Some(test) = std::env::var("TEST_ID").ok().filter(|id| !id.is_empty()) {
        println!("{}\n--- the suite's origin:\n{}", suite.run_one(&node, &test).await, origin.log());
        return;
    }
    let score = Score::of(suite.tests().await, &suite.run(&node).await);
    let refusals = refusals();
    println!("{}", score.table(&refusals));
    let unexplained = score.failed(Kind::Required, &refusals);
    assert!(unexplained.is_empty(), "required tests failed that no refusal explains: {unexplained:#?}");
    let optimal = score.passed(Kind::Optimal);
    assert!(optimal >= OPTIMAL_HELD, "{optimal} optimal tests passed, {OPTIMAL_HELD} did before");
}

mod long {
    use super::{Kind, Score, Suite, node_before, refusals};

    /// The tests that pass with the default policy. The manual has these numbers.
    const REQUIRED_HELD: usize = 148;
    const OPTIMAL_HELD: usize = 74;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_default_policy_keeps_its_score() {
        let suite = Suite::installed().await;
        let origin = suite.origin().await;
        let node = node_before(&origin, "").await;
        let score = Score::of(suite.tests().await, &suite.run(&node).await);
        println!("{}", score.table(&refusals()));
        for (kind, held) in [(Kind::Required, REQUIRED_HELD), (Kind::Optimal, OPTIMAL_HELD)] {
            let passed = score.passed(kind);
            assert!(passed >= held, "{passed} tests of the kind {kind:?} passed, {held} did before");
        }
    }
}

/// Starts a node whose one service has these further keys.
async fn node_before(origin: &SuiteOrigin, keys: &str) -> Node {
    let service =
        format!("[[services]]\nname = 'suite'\nhosts = ['*']\norigins = [{:?}]\n{keys}\n", origin.url());
    Node::builder().toml(service).start().await
}

fn refusals() -> BTreeMap<String, String> {
    #[derive(serde::Deserialize)]
    struct File {
        refusal: Vec<Refusal>,
    }
    #[derive(serde::Deserialize)]
    struct Refusal {
        id: String,
        reason: String,
    }
    let text = include_str!("../../../cache-suite/refusals.toml");
    let file: File = toml::from_str(text).expect("refusals.toml holds [[refusal]] with id and reason");
    file.refusal.into_iter().map(|refusal| (refusal.id, refusal.reason)).collect()
}
