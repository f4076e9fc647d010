//! Active health checks: periodic requests to each origin, separate from client traffic.

use super::{
    error::FetchError,
    member::Member,
    request::{TrackedBody, empty},
    settings::HealthSettings,
    target::Outgoing,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::time::{Instant, timeout};

/// One origin's check results. It starts as healthy.
#[derive(Debug, Default)]
pub(super) struct HealthState {
    unhealthy: bool,
    /// Consecutive checks that contradict the current state.
    against: u32,
    /// Why the last check failed.
    problem: Option<Arc<str>>,
}

impl HealthState {
    pub(super) fn healthy(&self) -> bool {
        !self.unhealthy
    }

    /// Why the last check failed; none if it did not.
    pub(super) fn problem(&self) -> Option<Arc<str>> {
        self.problem.clone()
    }

    /// Records a check result. Returns true if the state changed.
    pub(super) fn record(&mut self, found: Result<(), String>, settings: &HealthSettings) -> bool {
        let good = found.is_ok();
        self.problem = found.err().map(Into::into);
        if good != self.unhealthy {
            self.against = 0;
            return false;
        }
        self.against += 1;
        let needed = if good { settings.healthy_after } else { settings.unhealthy_after };
        let turned = self.against >= needed;
        if turned {
            self.unhealthy = !good;
            self.against = 0;
            if good {
                UNHEALTHY.fetch_sub(1, Relaxed)
            } else {
                UNHEALTHY.fetch_add(1, Relaxed)
            };
        }
        turned
    }
}

impl Drop for HealthState {
    fn drop(&mut self) {
        UNHEALTHY.fetch_sub(self.unhealthy.into(), Relaxed);
    }
}

/// The origins of this process that fail their checks.
static UNHEALTHY: AtomicUsize = AtomicUsize::new(0);

/// Whether any origin of this process fails its checks. If none does, nobody needs to look at all services.
pub fn has_unhealthy_origin() -> bool {
    UNHEALTHY.load(Relaxed) > 0
}

/// Runs one check on a new connection, so that connecting is tested too.
pub(super) async fn check(
    member: &Member,
    outgoing: &Outgoing,
    settings: &HealthSettings,
) -> Result<(), String> {
    let failed = |kind, source| FetchError { kind, origin: member.url.clone(), source }.cause();
    let asked = async {
        let after = Some(Instant::now());
        let mut connection = member
            .connections
            .take(outgoing, after, false)
            .await
            .map_err(|(kind, source)| failed(kind, source))?;
        let body = TrackedBody::new(empty(), Some(0));
        let progress = body.progress();
        let answered = connection.send(outgoing, body, &progress, None).await;
        answered.map(|(head, _)| head.status).map_err(|lost| failed(lost.kind, lost.source))
    };
    let (low, high) = (settings.status_min, settings.status_max);
    match timeout(settings.timeout, asked).await {
        Ok(Ok(status)) if (low..=high).contains(&status.as_u16()) => Ok(()),
        Ok(Ok(status)) => Err(format!("health check: status {}", status.as_u16())),
        Ok(Err(cause)) => Err(format!("health check: {cause}")),
        Err(_) => Err("health check: the request timed out".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_checks_in_a_row_turn_the_verdict() {
        let settings = HealthSettings { healthy_after: 2, unhealthy_after: 3, ..HealthSettings::default() };
        let mut health_state = HealthState::default();
        let (good, bad) = (|| Ok(()), || Err("status 500".to_owned()));
        for found in [bad(), bad(), good(), bad(), bad()] {
            assert!(!health_state.record(found, &settings));
            assert!(health_state.healthy());
        }
        assert!(health_state.record(bad(), &settings));
        assert!(!health_state.healthy());
        assert_eq!(health_state.problem().as_deref(), Some("status 500"));
        assert!(!health_state.record(good(), &settings));
        assert!(!health_state.record(bad(), &settings));
        assert!(!health_state.record(good(), &settings));
        assert!(health_state.record(good(), &settings));
        assert!(health_state.healthy());
    }
}
