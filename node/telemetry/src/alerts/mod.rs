//! `[alerts]`: one notification for the whole mesh when a problem begins, and one when it ends.
//!
//! The evaluator is the living node with the lowest id that has the mesh's webhook, or if none has, with other `recipients`. In each
//! round it asks every node for an [`Observation`], applies the `rules`, and notifies all of them. It needs no quorum, since alerts matter most when the mesh
//! is in trouble. Every node keeps a copy of the [`History`], so the next evaluator knows what was sent already.

mod evaluator;
mod history;
mod mail;
mod observation;
mod recipients;
mod rules;
#[cfg(test)]
mod tests;
mod trial;

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
pub use starling_api::alerts::TestDelivery;
use starling_base::{
    clock::unix_ms,
    metrics::{Counter, Scrape, expose},
    tasks::spawn_blocking,
};
use tokio::sync::{Notify, watch};

pub(super) use self::history::History;
use self::{evaluator::Evaluator, history::Alert, recipients::Recipient, trial::RecentTests};
pub use self::{
    history::AlertReport,
    mail::{MailServer, MailSettings},
    observation::{Observation, Observe, OriginId, OriginState, Traffic},
    recipients::{Site, Sites, Webhook},
    rules::Thresholds,
    trial::TestRefusal,
};
use super::{Endpoint, Peers, endpoint::Health, settings::EndpointKeys};

starling_proto::settings! {
    /// With `url`, the mesh sends all [alerts](alerts.md) to a webhook. Omit `url` to set only the
    /// thresholds, which also hold for mails and for the recipients of a service.
    #[derive(Clone, Debug)]
    pub struct Settings {
        endpoint: Endpoint = flatten().convert(EndpointKeys::build_if_any),
        /// The rules are evaluated at this interval.
        interval as "interval_ms": Duration = duration().default("10s"),
        /// The webhook's JSON has only the field `text`, for chat tools that refuse other fields, such as
        /// Google Chat.
        text_only: bool = boolean().default(false),
        thresholds: Thresholds = flatten(),
    }
}

/// The evaluator's request to each node.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Survey {
    /// Origins that fail somewhere.
    watched: BTreeSet<OriginId>,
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
    mail: Mutex<Option<MailSettings>>,
    sites: Mutex<Option<Arc<dyn Sites>>>,
    failing_recipients: Mutex<Vec<String>>,
    recent_tests: Mutex<RecentTests>,
    deliveries: Counter,
    failed_deliveries: Counter,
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
            mail: Mutex::default(),
            sites: Mutex::default(),
            failing_recipients: Mutex::default(),
            recent_tests: Mutex::default(),
            deliveries: Counter::default(),
            failed_deliveries: Counter::default(),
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

    pub fn configure_mail(&self, mail: Option<MailSettings>) {
        *self.mail.lock() = mail.filter(|mail| mail.server.is_some());
    }

    pub fn set_sites(&self, sites: Option<Arc<dyn Sites>>) {
        *self.sites.lock() = sites;
    }

    pub fn has_webhook(&self) -> bool {
        self.with_webhook().is_some()
    }

    pub fn has_mail_server(&self) -> bool {
        self.mail.lock().is_some()
    }

    pub fn has_recipients(&self) -> bool {
        !self.recipients().is_empty()
    }

    pub fn problems(&self) -> Vec<String> {
        self.health.problem().into_iter().chain(self.failing_recipients.lock().clone()).collect()
    }

    fn with_webhook(&self) -> Option<Arc<Settings>> {
        self.settings.borrow().clone().filter(|settings| settings.endpoint.is_set())
    }

    fn recipients(&self) -> Vec<Recipient> {
        let sites = self.sites.lock().clone().map(|sites| sites.with_recipients());
        Recipient::all(self.mail.lock().as_ref(), sites.unwrap_or_default())
    }

    /// The services that an alert is about, by their names or by their hosts.
    fn sites_of(&self, alert: &Alert) -> BTreeSet<String> {
        let sites = self.sites.lock().clone();
        let hosts = ["host", "hosts"]
            .into_iter()
            .filter_map(|label| alert.labels.get(label))
            .flat_map(|hosts| hosts.split(", "));
        let owners = hosts.filter_map(|host| sites.as_ref()?.owner_of(host));
        alert.labels.get("service").map_or_else(|| owners.collect(), |service| [service.clone()].into())
    }

    fn count_delivery(&self, is_taken: bool) {
        if is_taken { &self.deliveries } else { &self.failed_deliveries }.add(1);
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
            /// Notifications that a mail server or the webhook of a service accepted from this node.
            counter starling_alerts_deliveries_total = &self.deliveries;
            /// Notifications that a mail server or the webhook of a service did not accept.
            counter starling_alerts_delivery_failures_total = &self.failed_deliveries;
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
