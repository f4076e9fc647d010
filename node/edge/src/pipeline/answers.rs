//! The node's state behind the answers that precede the rules.

use std::sync::Arc;

use starling_rum::{Monitor, Site};
use starling_service::answers::Node;

use crate::{Edge, Service, ServiceSettings, Shared, synthetic::Synthetic, types::Request};

/// Gives the key authorization for a token, if an order of this mesh has it.
pub type ChallengeAnswers = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

impl Node for Shared {
    fn key_authorization(&self, token: &str) -> Option<String> {
        self.challenge_answers.get()?(token)
    }

    fn is_loop(&self, request: &Request) -> bool {
        super::is_loop(self, request)
    }

    fn awaits_certificate(&self, host: &str) -> bool {
        (self.awaits_certificate)(host)
    }

    fn own_url(&self, service: &Service, request: &Request) -> Option<Synthetic> {
        let ServiceSettings { name, hosts, rum, steering, .. } = &*service.settings;
        let site = rum.as_ref().map(|settings| Site { name, hosts, settings, probes: &service.probes });
        let of_rum =
            site.and_then(|site| Some(("rum", self.monitor.answer(&site, request, self.clock.up_ms())?)));
        let of_steering = || Some(("steering", self.steering.answer(name, steering.as_deref()?, request)?));
        let (reason, (head, body)) =
            of_rum.or_else(of_steering).map(|(reason, made)| (reason, made.into_parts()))?;
        Some(Synthetic { headers: head.headers, body: Some(body), ..Synthetic::new(head.status, reason, "") })
    }
}

impl Edge {
    pub fn monitor(&self) -> &Arc<Monitor> {
        &self.0.monitor
    }

    pub fn steering(&self) -> &starling_steering::Steering {
        &self.0.steering
    }
}
