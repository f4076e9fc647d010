//! Starts and ends an operator's drain, and reports its progress.

use std::{sync::Arc, time::Duration};

use starling_admin::admin::ControlError;
use starling_anycast::{DrainScope, Routes, Snapshot};
use starling_api::routes::{DrainBody, DrainState, DrainStatus};
use starling_base::channels::seen;
use starling_proto::traffic::{Drain, DrainStep};
use tokio::{sync::watch, time::timeout};

/// About twice the time that a drain needs to reach the peers and be decided. It is below the CLI's timeout.
const ACK_TIMEOUT: Duration = Duration::from_secs(7);

/// Drains the node or its PoP, or ends that. Without routes the node only says that it is not ready.
pub async fn set_draining(
    routes: Option<Routes>,
    is_draining: watch::Sender<bool>,
    draining: bool,
    body: DrainBody,
) -> Result<DrainStatus, ControlError> {
    let Some(routes) = routes else {
        if body.pop {
            let why = "this node has no [anycast], so it cannot drain its PoP".to_owned();
            return Err(ControlError::Unsupported(why));
        }
        is_draining.send_replace(draining);
        let state = if draining { DrainState::Draining } else { DrainState::Off };
        return Ok(DrainStatus { draining, state, notes: Vec::new() });
    };
    let wanted = draining.then_some(Drain { force: body.force });
    let what = if body.pop { DrainScope::Pop } else { DrainScope::Node };
    match routes.drain(what, wanted).await {
        Some(news) if draining => {
            let news = acknowledged(&routes, news, what, body.force).await;
            Ok(status(&news, what))
        }
        Some(news) => Ok(status(&news, what)),
        None => Err(ControlError::Unavailable("the node is stopping".to_owned())),
    }
}

/// Returns the decision once the drain has reached the peers, which takes some heartbeats, or the latest one at the
/// timeout.
async fn acknowledged(
    routes: &Routes,
    news: Arc<Snapshot>,
    what: DrainScope,
    is_forced: bool,
) -> Arc<Snapshot> {
    let mut changes = routes.news();
    // Waiting for headroom is a result for a normal drain. For a forced one it can only be an outdated state.
    let least = if is_forced { DrainStep::Asked } else { DrainStep::Waiting };
    let is_acknowledged = |news: &Arc<Snapshot>| {
        let stages = stages(news, what);
        !stages.is_empty() && stages.iter().all(|stage| *stage >= least)
    };
    match timeout(ACK_TIMEOUT, seen(&mut changes, is_acknowledged)).await {
        Ok(Ok(now)) => now,
        _ => routes.now().unwrap_or(news),
    }
}

/// The progress of a drain.
pub(super) fn status(news: &Snapshot, what: DrainScope) -> DrainStatus {
    let is_wanted = match what {
        DrainScope::Node => news.drain_node.is_some(),
        DrainScope::Pop => news.drain_pop.wanted.is_some(),
    };
    let state = state_of(is_wanted, stages(news, what));
    let notes = if state == DrainState::Off { Vec::new() } else { news.decision.notes.clone() };
    DrainStatus { draining: matches!(state, DrainState::Draining | DrainState::Drained), state, notes }
}

/// The drain step of the node, or of each prefix of its PoP.
fn stages(news: &Snapshot, what: DrainScope) -> &[DrainStep] {
    match what {
        DrainScope::Node => std::slice::from_ref(&news.decision.drain),
        DrainScope::Pop => {
            news.decision.pop_decision.as_ref().map_or(&[], |pop_decision| &pop_decision.drains)
        }
    }
}

fn state_of(is_wanted: bool, stages: &[DrainStep]) -> DrainState {
    match () {
        () if !is_wanted => DrainState::Off,
        () if !stages.iter().any(|stage| stage.is_on()) => DrainState::Staged,
        () if stages.iter().all(|stage| *stage == DrainStep::Withdrawn) => DrainState::Drained,
        () => DrainState::Draining,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_is_over_when_every_prefix_is_withdrawn_and_has_begun_with_the_first() {
        let (off, waiting) = (DrainStep::Off, DrainStep::Waiting);
        assert_eq!(state_of(false, &[DrainStep::Withdrawn]), DrainState::Off);
        assert_eq!(state_of(true, &[waiting, off]), DrainState::Staged);
        assert_eq!(state_of(true, &[]), DrainState::Staged, "nothing is decided yet");
        assert_eq!(state_of(true, &[DrainStep::Asked, waiting]), DrainState::Draining);
        assert_eq!(state_of(true, &[DrainStep::Withdrawn, DrainStep::Pressed(1)]), DrainState::Draining);
        assert_eq!(state_of(true, &[DrainStep::Withdrawn; 2]), DrainState::Drained);
    }
}
