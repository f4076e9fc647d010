//! One order: the choice of its challenge, the response to it, and the cause of a failure.

use instant_acme::Account;
use rustls_pki_types::CertificateDer;

use super::{
    Acme, Challenge, Exchange, Name,
    answers::{Answer, challenge_name},
    authority::{Failure, FailureKind, Issued},
    dns::Publisher,
    issuer::Issuer,
    waiting::{Lookup, Wait, is_only_delegated},
};

const NO_WAY: &str =
    "nothing publishes its TXT record: turn on the nodes' DNS, or set [[acme.rfc2136]] or node.acme_hook";

pub(super) struct Attempt<'a> {
    pub acme: &'a Acme,
    pub exchange: Option<&'a Exchange>,
    pub issuer: &'a Issuer,
    pub name: &'a str,
    pub publisher: Publisher<'a>,
}

/// Why a challenge failed.
pub(super) struct Cause {
    challenge: Challenge,
    why: String,
    wait: Option<Wait>,
    /// Nothing is set up for this challenge, so the others decide whether the name waits.
    has_no_way: bool,
}

impl Attempt<'_> {
    pub async fn order(
        &self,
        account: &Account,
        former: Option<&CertificateDer<'static>>,
    ) -> Result<Issued, Failure> {
        let challenge = self.challenge();
        let publish = |answer| self.publish(answer);
        let issued = self.issuer.client.order(account, self.name, former, challenge, publish).await;
        if let Err(failure) = &issued
            && failure.kind.is_of_challenge()
        {
            self.note_cause(challenge, failure).await;
        }
        issued
    }

    fn challenge(&self) -> Challenge {
        let mut challenges = self.issuer.challenges(self.name).to_vec();
        let state = self.acme.0.state.lock();
        let Some(about) = state.names.get(self.name) else { return challenges[0] };

        let by_address = self.issuer.challenges_by_address(self.name);
        if about.is_handshake_order && !by_address.is_empty() {
            return by_address[about.handshake_orders().failed as usize % by_address.len()];
        }

        // Whoever delegates the challenge of a live site to the nodes wants it used, whatever `challenges` lists.
        if about.dns_steps.is_some_and(is_only_delegated) {
            if about.causes.iter().all(|cause| cause.challenge != Challenge::Dns01) {
                return Challenge::Dns01;
            }
            if !challenges.contains(&Challenge::Dns01) {
                challenges.push(Challenge::Dns01);
            }
        }
        challenges[about.invalid % challenges.len()]
    }

    async fn publish(&self, answer: Answer) -> Result<(), String> {
        let resolver = &self.publisher.resolver;
        let alias = if answer.is_in_dns { resolver.alias(&challenge_name(self.name)).await } else { None };
        self.acme.keep_answer(answer.clone(), alias.clone());
        if let Some(exchange) = self.exchange {
            self.acme.publish(exchange, answer.clone(), alias.clone()).await;
        }
        if answer.is_in_dns { self.publisher.add(alias, answer.text()).await } else { Ok(()) }
    }

    async fn note_cause(&self, challenge: Challenge, failure: &Failure) {
        let targets = self.acme.targets();
        let is_elsewhere = self.publisher.is_used();
        let lookup = Lookup::of(self.name, &self.publisher.resolver, &targets).await;
        let wait = lookup.wait(self.name, challenge, failure.kind == FailureKind::Unresolved, &targets);
        // Nobody has to add a record that the node publishes itself.
        let wait = if is_elsewhere { None } else { wait };
        let has_no_way = challenge == Challenge::Dns01 && !is_elsewhere && targets.zones.is_empty();
        let why = if has_no_way { format!("{} ({NO_WAY})", failure.why) } else { failure.why.clone() };
        if let Some(about) = self.acme.0.state.lock().names.get_mut(self.name) {
            // Later steps are left to the watcher. A record that appears during an order would otherwise cause no retry.
            about.dns_steps.get_or_insert(lookup.steps());
            about.causes.retain(|cause| cause.challenge != challenge);
            about.causes.push(Cause { challenge, why, wait, has_no_way });
            about.causes.sort_by_key(|cause| {
                self.issuer.challenges(self.name).iter().position(|one| *one == cause.challenge)
            });
        }
    }
}

impl Name {
    /// The causes of all failed challenges, and what the name waits for if DNS explains them all.
    pub(super) fn explain(&self) -> Option<(String, Option<Wait>)> {
        let why =
            self.causes.iter().map(|cause| cause.why.clone()).reduce(|all, why| format!("{all}; {why}"))?;
        let waits = self.causes.iter().all(|cause| cause.wait.is_some() || cause.has_no_way);
        let wait = if waits { self.causes.iter().find_map(|cause| cause.wait.clone()) } else { None };
        Some((why, wait))
    }
}
