//! A notification that only shows whether alerts arrive.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use serde_json::json;
use starling_api::alerts::TestDelivery;
use starling_base::clock::unix_ms;

use super::{Alerts, History, history::NOTIFICATION_ALERTS_MAX};

/// An editor chooses the addresses, so a node sends only so many tests for a service in that time.
const TESTS_MAX: usize = 10;
const TESTS_WINDOW: Duration = Duration::from_secs(3_600);

#[derive(Debug, thiserror::Error)]
pub enum TestRefusal {
    #[error("nobody gets these alerts yet: first save an address or a webhook")]
    NoRecipient,
    #[error("a service can send {TESTS_MAX} tests in an hour: try again later")]
    TooMany,
}

/// The times of the recent tests, by service.
#[derive(Default)]
pub(super) struct RecentTests(HashMap<String, Vec<Instant>>);

impl RecentTests {
    fn admit(&mut self, site: &str) -> Result<(), TestRefusal> {
        self.0.retain(|_, times| {
            times.retain(|time| time.elapsed() < TESTS_WINDOW);
            !times.is_empty()
        });
        let times = self.0.entry(site.to_owned()).or_default();
        if times.len() >= TESTS_MAX {
            return Err(TestRefusal::TooMany);
        }
        times.push(Instant::now());
        Ok(())
    }
}

impl Alerts {
    /// Notifies the recipients of one service, or else those of the mesh.
    pub async fn test(&self, site: Option<&str>) -> Result<Vec<TestDelivery>, TestRefusal> {
        let mut recipients = self.recipients();
        recipients.retain(|recipient| recipient.site.as_deref() == site);
        let of_mesh = self.with_webhook().filter(|_| site.is_none());
        if recipients.is_empty() && of_mesh.is_none() {
            return Err(TestRefusal::NoRecipient);
        }
        site.map(|site| self.recent_tests.lock().admit(site)).transpose()?;

        let labels = [("alertname", "Test")].into_iter().chain(site.map(|site| ("service", site)));
        let subject = site.map_or("the mesh".to_owned(), |site| format!("the service {site}"));
        let mut history = History::default();
        let summary = format!("This is a test of the alerts of {subject}. Nothing is wrong.");
        history.fire(
            labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            &summary,
            unix_ms(),
        );
        let body =
            &history.next_notification(NOTIFICATION_ALERTS_MAX).map(|(body, _)| body).unwrap_or_default();

        let to_recipients = recipients.iter().map(|recipient| async move {
            TestDelivery { recipient: recipient.name(), error: recipient.send(body).await.err() }
        });
        let to_webhook = async {
            let settings = of_mesh?;
            let body = if settings.text_only { &json!({ "text": body["text"] }) } else { body };
            let error = settings
                .endpoint
                .post_json(body.to_string().into())
                .await
                .err()
                .map(|error| error.to_string());
            Some(TestDelivery { recipient: format!("the webhook at {:?}", settings.endpoint), error })
        };
        let (mut deliveries, of_webhook) = tokio::join!(join_all(Vec::from_iter(to_recipients)), to_webhook);
        deliveries.extend(of_webhook);
        Ok(deliveries)
    }
}
