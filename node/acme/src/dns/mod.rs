//! DNS-01 for a host whose zone is at other name servers.
//!
//! The nodes' own DNS always serves the proof, which suffices if `_acme-challenge` is delegated to it. Otherwise a
//! dynamic update or the hook adds the record, and removes it after the order.

mod hook;
pub(super) mod resolver;
mod settings;
mod update;

use std::{
    net::SocketAddr,
    path::Path,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use starling_base::clock::Clock;
use tokio::time::{Instant, sleep};

use self::resolver::{Resolver, has_text};
pub use self::settings::{DnsSettings, hook_program};
use super::answers::{base_of, challenge_name};

/// After this time the CA validates, even if a name server still lacks the record.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);
const PROPAGATION_INTERVAL: Duration = Duration::from_secs(2);

/// A TXT record.
struct Proof {
    name: String,
    value: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Add,
    Remove,
}

/// Publishes the proof of one order.
pub(super) struct Publisher<'a> {
    settings: &'a DnsSettings,
    hook: Option<&'a Path>,
    clock: Clock,
    host: &'a str,
    pub resolver: Resolver<'a>,
    /// Whether `rfc2136` or the hook is responsible for the record.
    is_used: AtomicBool,
    /// It is set before the change, which may take effect although it fails.
    added: OnceLock<Proof>,
}

impl<'a> Publisher<'a> {
    pub async fn new(settings: &'a DnsSettings, hook: Option<&'a Path>, clock: Clock, host: &'a str) -> Self {
        let resolver = Resolver::of(settings, host).await;
        Self { settings, hook, clock, host, resolver, is_used: false.into(), added: OnceLock::new() }
    }

    /// Returns when the CA can find the value, or at once if the settings have no way to its zone. `alias` is where the
    /// host's `_acme-challenge` leads.
    pub async fn add(&self, alias: Option<String>, value: String) -> Result<(), String> {
        // A CNAME that only a wildcard makes gives way to the new record.
        let wildcard = format!("*.{}", base_of(self.host));
        let name = match alias {
            Some(alias) if self.resolver.alias(&wildcard).await.as_ref() != Some(&alias) => alias,
            _ => challenge_name(self.host),
        };
        if self.settings.zone_of(&name).is_none() && self.hook.is_none() {
            return Ok(());
        }
        let servers = self.resolver.server_addresses(&name).await;
        let proof = Proof { name, value };
        if proof.is_at(&servers).await == Some(true) {
            return Ok(());
        }
        self.is_used.store(true, Relaxed);
        // A customer chooses the alias, and a new record ends what a wildcard gave its name (RFC 4592 section 2.2).
        if proof.name != challenge_name(self.host) && self.resolver.has_address(&proof.name).await {
            return Err(format!(
                "its challenge leads to {}, which has an address and is left alone",
                proof.name
            ));
        }
        let proof = self.added.get_or_init(|| proof);
        self.change(Change::Add, proof).await?;
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        while proof.is_at(&servers).await == Some(false) && Instant::now() < deadline {
            sleep(PROPAGATION_INTERVAL).await;
        }
        sleep(Duration::from_millis(self.settings.delay_ms)).await;
        Ok(())
    }

    pub fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    pub async fn remove(self) {
        if let Some(proof) = self.added.get()
            && let Err(why) = self.change(Change::Remove, proof).await
        {
            tracing::warn!(name = proof.name, why, "the TXT record of a challenge may remain");
        }
    }

    async fn change(&self, change: Change, proof: &Proof) -> Result<(), String> {
        match (self.settings.zone_of(&proof.name), self.hook) {
            (Some(zone), _) => zone.update(change, proof, self.clock.wall_ms() / 1_000).await,
            (None, Some(program)) => hook::run(program, change, proof).await,
            (None, None) => Ok(()),
        }
    }
}

impl Proof {
    /// Whether all servers that answer have it. It is `None` if none answers.
    async fn is_at(&self, servers: &[SocketAddr]) -> Option<bool> {
        let replies = join_all(servers.iter().map(|server| has_text(*server, &self.name, &self.value))).await;
        replies.into_iter().flatten().reduce(|all, one| all && one)
    }
}
