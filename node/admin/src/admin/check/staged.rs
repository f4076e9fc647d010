//! Requests the same pages by a staged definition and by the current one. What fails under both is not the change's fault.

use std::time::Duration;

use starling_api::check::CheckState::{Failed, Warning};
use starling_edge::check::Depth;
use tokio::time::Instant;

use super::survey::{Page, Seen};
use crate::admin::AdminState;

const HOSTS_MAX: usize = 32;
/// A difference must show so many times in a row. An origin that fails at random does that once in 65,536 times at most.
const ROUNDS: usize = 8;
/// Requests that time out get fewer rounds, but at least two.
const ROUNDS_TIMEOUT: Duration = Duration::from_secs(8);

impl AdminState {
    /// Describes a page that the change of this service breaks at this PoP. `redirected` has hosts and paths at which
    /// visitors got redirects.
    #[starling_base::boxed]
    pub(crate) async fn broken_page(
        &self,
        service: &str,
        redirected: Vec<(String, String)>,
    ) -> Option<String> {
        let _permit = self.checker().ok()?.comparisons.acquire().await;
        let mut pages =
            Vec::from_iter(self.hosts_of(Some(service)).iter().take(HOSTS_MAX).map(|host| Page::of(host)));
        pages.extend(redirected.into_iter().take(HOSTS_MAX).map(|(host, path)| Page { host, path }));
        let (survey, began) = (self.survey_of(Some(service), &pages).await, Instant::now());
        let mut nodes = Vec::from_iter(survey.nodes.iter().map(|(id, _)| *id));
        nodes.retain(|id| survey.claim(id).shares_pop(survey.claim(&survey.view.me)));
        let mut broken = Vec::<(Seen, String)>::new();
        for round in 0..ROUNDS {
            pages.sort();
            pages.dedup();
            let mut staged = survey.at(nodes.clone(), &pages, Depth::Origin).await;
            staged.retain(|seen| !seen.outcome.is_page());
            pages.retain(|page| staged.iter().any(|seen| seen.page == *page));
            let current = survey.at(nodes.clone(), &pages, Depth::Unstaged).await;
            let worse = Vec::from_iter(staged.into_iter().filter_map(|seen| {
                let before =
                    current.iter().find(|before| is_same(before, &seen) && is_worse(&seen, before))?;
                Some((seen, before.outcome.status?.to_string()))
            }));
            // The first round has the cause. Later ones may find only an open circuit.
            match round {
                0 => broken = worse,
                _ => broken.retain(|(first, _)| worse.iter().any(|(seen, _)| is_same(first, seen))),
            }
            if broken.is_empty() || (round > 0 && began.elapsed() > ROUNDS_TIMEOUT) {
                break;
            }
            nodes.retain(|id| broken.iter().any(|(seen, _)| seen.node == *id));
            pages.retain(|page| broken.iter().any(|(seen, _)| seen.page == *page));
        }
        let (Seen { url, outcome, .. }, before) = broken.first()?;
        let detail = outcome.details().map(|detail| format!(" ({detail})")).unwrap_or_default();
        Some(format!("{url}: {}{detail}, while the current version answers {before}", outcome.text()))
    }
}

fn is_same(one: &Seen, other: &Seen) -> bool {
    (one.node, one.address, &one.url) == (other.node, other.address, &other.url)
}

/// Takes a staged visit that has found no page.
fn is_worse(Seen { page, outcome: staged, .. }: &Seen, Seen { outcome: current, .. }: &Seen) -> bool {
    let is_changed = current.works() && (&staged.code, staged.status) != (&current.code, current.status);
    is_changed
        && match (staged.state, &*staged.code) {
            (_, "overloaded") => false,
            (_, "no-certificate") if page.is_made_up() => false,
            // A visitor may have asked for a page that never existed.
            (_, "redirect-dead-end") => current.is_page(),
            (Failed, _) | (_, "maintenance" | "certificate-awaited") => true,
            // Any other page may be moved or closed on purpose.
            (Warning, _) | (_, "redirect-away") => page.path == "/" && current.is_page(),
            _ => false,
        }
}
