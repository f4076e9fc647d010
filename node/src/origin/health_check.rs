//! Active health checks: each origin is asked for a path now and then, apart from the traffic.

use super::{
    error::FetchError,
    member::Member,
    request::{TrackedBody, empty},
    settings::HealthSettings,
    target::Outgoing,
};
use std::sync::Arc;
use tokio::time::{Instant, timeout};

/// What the checks have found of one origin. Healthy until they say otherwise.
#[derive(Debug, Default)]
pub(super) struct HealthState {
    unhealthy: bool,
    /// Checks in a row that contradict the verdict.
    against: u32,
    /// Why the last check failed.
    problem: Option<Arc<str>>,
}

impl HealthState {
    /// The verdict.
    pub(super) fn healthy(&self) -> bool {
        !self.unhealthy
    }

    /// Why the last check failed; none if it did not.
    pub(super) fn problem(&self) -> Option<Arc<str>> {
        self.problem.clone()
    }

    /// Takes a check into account, which found a problem or none; true when it turned the verdict.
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
        }
        turned
    }
}

/// Asks once, on a connection of its own: whether new connections succeed is part of the question.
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
            .take(&outgoing.authority, after, false)
            .await
            .map_err(|(kind, source)| failed(kind, source))?;
        let body = TrackedBody::new(empty(), Some(0));
        let answered = connection.send(outgoing, body, None).await;
        answered.map(|response| response.status()).map_err(|lost| failed(lost.kind, lost.source))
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
