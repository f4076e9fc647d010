//! `[alerts]`: one notification for the whole mesh when a problem begins, and one when it ends.
//!
//! The evaluator is the living node with the lowest id that has a webhook. In each round it asks every node for an
//! [`Observation`], applies the `rules`, and calls the webhook. It needs no quorum, since alerts matter most when the mesh
//! is in trouble. Every node keeps a copy of the [`History`], so the next evaluator knows what was sent already.

mod evaluator;
mod history;
mod observation;
mod rules;
#[cfg(test)]
mod tests;

use std::{
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::{
    clock::unix_ms,
    metrics::{Counter, Scrape, expose},
    tasks::spawn_blocking,
};
use tokio::sync::{Notify, watch};

use self::evaluator::Evaluator;
pub(super) use self::history::History;
pub use self::{
    history::AlertReport,
    observation::{Observation, Observe, OriginId, OriginState, Traffic},
    rules::Thresholds,
};
use super::{Endpoint, Peers, endpoint::Health, settings::EndpointKeys};

starling_proto::settings! {
    /// With this section, the mesh sends [alerts](alerts.md) to a webhook.
    #[derive(Clone, Debug)]
    pub struct Settings {
        endpoint: Endpoint = flatten().convert(EndpointKeys::build),
        /// The rules are evaluated at this interval.
        interval as "interval_ms": Duration = duration().default("10s"),
        /// The body holds only `text`, for chat tools that refuse other members, such as Google Chat.
        text_only: bool = boolean().default(false),
        thresholds: Thresholds = flatten(),
    }
}

/// The evaluator's request to each node.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Survey {
    /// Origins that fail somewhere.
    watched: std::collections::BTreeSet<OriginId>,
    /// The digest of the evaluator's history.
    digest: u64,
}

/// A node's answer.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    /// None while the node starts or stops.
    observation: Option<Observation>,
    /// Its history, if that differs from the evaluator's.
    history: Option<History>,
}

pub(super) struct Alerts {
    file: PathBuf,
    settings: watch::Sender<Option<Arc<Settings>>>,
    /// Valid while [`Self::run`] runs.
    observe: Mutex<Weak<Observe>>,
    history: Mutex<History>,
    unsaved: Notify,
    is_evaluator: AtomicBool,
    sent: Counter,
    pub health: Health,
}

impl Alerts {
    pub fn open(file: PathBuf) -> Self {
        Self {
            history: Mutex::new(History::load(&file)),
            file,
            settings: watch::Sender::new(None),
            observe: Mutex::default(),
            unsaved: Notify::new(),
            is_evaluator: AtomicBool::new(false),
            sent: Counter::default(),
            health: Health::new("[alerts]"),
        }
    }

    pub fn configure(&self, settings: Option<Settings>) {
        self.settings.send_replace(settings.map(Arc::new));
    }

    pub fn has_webhook(&self) -> bool {
        self.settings.borrow().is_some()
    }

    pub async fn run(&self, peers: &Peers, observe: Observe) {
        let observe = Arc::new(observe);
        *self.observe.lock() = Arc::downgrade(&observe);
        tokio::join!(Evaluator::new(self, peers).run(), self.save_changes());
    }

    pub fn report(&self, survey: &Survey) -> Report {
        let observe = self.observe.lock().upgrade();
        let observation = observe.map(|observe| observe(&survey.watched).bounded());
        let history = self.history.lock();
        Report { observation, history: (history.digest() != survey.digest).then(|| history.clone()) }
    }

    pub fn merge(&self, other: History) {
        self.update(|history| history.merge(other));
    }

    pub fn list(&self) -> Vec<AlertReport> {
        self.history.lock().alerts().iter().rev().map(|alert| alert.report(alert.ended_ms)).collect()
    }

    pub fn expose(&self, out: &mut Scrape) {
        expose! { out;
            /// Built-in alerts that are firing in the mesh. Every node reports the same number.
            gauge starling_alerts_firing = self.history.lock().firing().count();
            /// 1 on the node that evaluates the built-in alerts.
            gauge starling_alerts_evaluator = self.is_evaluator.load(Relaxed);
            /// Alerts and resolutions that the webhook accepted from this node.
            counter starling_alerts_sent_total = &self.sent;
            /// Failed requests to the alert webhook.
            counter starling_alerts_webhook_failures_total = &self.health.failures;
        }
    }

    fn update(&self, change: impl FnOnce(&mut History)) {
        let mut history = self.history.lock();
        let before = history.digest();
        change(&mut history);
        history.prune(unix_ms());
        if history.digest() != before {
            self.unsaved.notify_one();
        }
    }

    /// Runs beside the evaluator, so that a disk that hangs holds up no alert.
    async fn save_changes(&self) {
        loop {
            self.unsaved.notified().await;
            let (history, file) = (self.history.lock().clone(), self.file.clone());
            if let Ok(Err(error)) = spawn_blocking(move || history.save(&file)).await {
                tracing::warn!(%error, file = ?self.file, "alerts cannot be saved; a restart may repeat them");
            }
        }
    }
}
