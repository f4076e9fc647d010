//! Checks the node's prefixes against the operator's RPKI validator.
//!
//! The result only informs: no route depends on it. The node keeps just the ROAs that cover its own prefixes.
//!
//! | file | what it is for |
//! | --- | --- |
//! | `pdu` | the messages of RTR (RFC 8210, and RFC 6810 for version 0) |
//! | `client` | the session with a validator |
//! | `validity` | origin validation (RFC 6811) |

mod client;
pub mod pdu;
#[cfg(test)]
mod tests;
mod validity;

use std::sync::Arc;

pub use starling_api::rpki::{PrefixValidity, Report, Validity};
use starling_base::tasks::Tasks;
use starling_proto::{settings::Section, traffic::Prefix};
use tokio::{sync::watch, task::JoinSet, time::Instant};

use self::{
    client::{Client, Session},
    validity::validity_of,
};
use crate::bgp::as_number;

starling_proto::settings! {
    /// With this table, the node [checks its prefixes](peering.md#rpki) against an RPKI validator. It withdraws nothing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The node speaks RTR over TCP with the first of these that works, such as `["rpki.example.org:3323"]`.
        validators: Vec<String> = text().rule("this is a host with a port", |text| has_port(text)).list().shown("required"),
        /// The Internet sees the routes originate in this AS. Set it if a router replaces the node's private number.
        asn: Option<u32> = as_number().optional().shown("the announcer's `asn`"),
    }
    then Self::check;
}

/// A session with the validators, which ends when this is dropped.
pub(crate) struct Monitor {
    settings: Settings,
    prefixes: Vec<Prefix>,
    session: watch::Receiver<Arc<Session>>,
    _task: JoinSet<()>,
}

impl Settings {
    fn check(&mut self, section: &Section<'_>) {
        section.ensure(!self.validators.is_empty(), "validators", "missing: name at least one");
        section.at_most("validators", 8);
    }
}

impl Monitor {
    /// Starts or ends the session for new settings, and keeps it for the same ones. Requires a Tokio runtime.
    pub fn renew(monitor: &mut Option<Self>, settings: Option<&Settings>, prefixes: &[Prefix]) {
        if monitor.as_ref().is_some_and(|own| Some(&own.settings) == settings && own.prefixes == prefixes) {
            return;
        }
        *monitor = settings.map(|settings| {
            let ((sender, session), mut task) = (watch::channel(Arc::default()), JoinSet::new());
            task.start(Client::new(prefixes.to_vec(), sender).run(settings.validators.clone()));
            Self { settings: settings.clone(), prefixes: prefixes.to_vec(), session, _task: task }
        });
    }

    pub fn report(&self) -> Report {
        let (session, asn) = (Arc::clone(&self.session.borrow()), self.settings.asn.unwrap_or(0));
        let data = session.data.as_ref();
        let roas = data.filter(|data| Instant::now() < data.confirmed + data.expiry).map(|data| &data.roas);
        Report {
            asn,
            validator: session.validator.clone(),
            fault: session.fault.clone(),
            age_s: data.map(|data| data.confirmed.elapsed().as_secs()),
            prefixes: self.prefixes.iter().map(|prefix| validity_of(*prefix, asn, roas)).collect(),
        }
    }
}

fn has_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let is_host = host.starts_with('[') || (!host.is_empty() && !host.contains([':', '/']));
        is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}
