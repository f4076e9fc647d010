//! The settings in effect, which may change while the node runs. An order ends with those that it began with.

use std::{path::PathBuf, sync::Arc};

use instant_acme::Account;
use starling_base::pem::PemError;
use tokio::sync::Mutex;

use super::{Acme, Challenge, DnsSettings, Settings, authority::AcmeClient, demand::AllowList, plan};

pub(super) struct Issuer {
    pub client: Arc<AcmeClient>,
    /// The program that changes TXT records at other name servers.
    pub hook: Option<PathBuf>,
    pub allow_list: Option<AllowList>,
    /// The cached account. The lock is held while it is created.
    pub account: Mutex<Option<Account>>,
}

impl Issuer {
    pub fn dns(&self) -> &DnsSettings {
        &self.client.settings.dns
    }

    /// The challenges that can prove this name, in the order in which they are tried.
    pub fn challenges(&self, name: &str) -> &[Challenge] {
        if plan::is_wildcard(name) { &[Challenge::Dns01] } else { &self.client.settings.challenges }
    }

    /// The challenges that need the name to lead to the nodes. TLS comes first, since a handshake shows that its port is open.
    pub fn challenges_by_address(&self, name: &str) -> Vec<Challenge> {
        let all = [Challenge::TlsAlpn01, Challenge::Http01];
        all.into_iter().filter(|challenge| self.challenges(name).contains(challenge)).collect()
    }
}

impl Acme {
    /// Turns ordering on or off, or changes it, and retries what has failed. After an error nothing has changed.
    #[doc(hidden)]
    pub fn configure(&self, mut settings: Option<Settings>, hook: Option<PathBuf>) -> Result<(), PemError> {
        // Whoever gives the node a way to publish TXT records wants it used.
        if let Some(Settings { challenges, dns, .. }) = &mut settings
            && (hook.is_some() || !dns.zones.is_empty())
            && !challenges.contains(&Challenge::Dns01)
        {
            challenges.push(Challenge::Dns01);
        }
        let is_unchanged = match (self.issuer(), &settings) {
            (Some(former), Some(new)) => former.client.settings == *new && former.hook == hook,
            (former, new) => former.is_none() && new.is_none(),
        };
        if is_unchanged {
            return Ok(());
        }

        let client = settings.map(AcmeClient::new).transpose()?.map(Arc::new);
        {
            let mut state = self.0.state.lock();
            match &client {
                Some(client) => state.budget.set_rate(client.settings.orders_per_hour),
                None => state.names.values_mut().for_each(|about| about.problem = None),
            }
            state.ask_problem = None;
        }
        self.0.issuer.send_replace(client.map(|client| {
            Arc::new(Issuer { allow_list: AllowList::of(&client), client, hook, account: Mutex::default() })
        }));
        self.retry_here();
        Ok(())
    }

    /// It is `None` if ACME is off.
    pub(super) fn issuer(&self) -> Option<Arc<Issuer>> {
        self.0.issuer.borrow().clone()
    }

    pub(super) fn orders_on_demand(&self) -> bool {
        self.issuer().is_some_and(|issuer| issuer.allow_list.is_some())
    }
}
