//! What a node does as it joins: it checks its key and address, and catches up. Later it admits machines and renews tickets.

use std::{sync::Arc, time::Duration};

use starling_base::{
    identity::read_key,
    records::Records,
    tasks::{Tasks, spawn_blocking},
    tokens::IssuedTokens,
};
use starling_proto::purge::kinds::SETTING;
use starling_state::invites::Invites;

use super::{core::Core, tokens::lone_secret};
use crate::{
    config::{Config, Sources},
    join::{self, Membership, Signer, Standing},
    mesh::Mesh,
};

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A returning node looks this often whether the changes that it has missed are in effect.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Visitors wait at most this long in all for a node that has met a peer. It covers ten round trips around the world.
const FAR_PEER_WAIT: Duration = Duration::from_secs(5);

/// The time for which visitors wait in the listeners of a node that returns to a mesh.
///
/// A sound mesh brings the node up to date within a few round trips. Visitors then get hits, and the services and rules of today.
/// If it has met no peer after `mesh.ack_timeout`, they are evidently away, and the node serves by revalidating. A far peer takes
/// longer, and is worth the wait: no origin can tell the node of a new guard, a deleted service or a new release.
pub(super) fn catch_up_briefly(core: &Core, config: &Config) -> impl Future<Output = ()> + use<> {
    let (trust, records, me) = (core.trust.clone(), core.records.clone(), core.identity.id);
    let has_peers = |mesh: &Mesh| mesh.replication.roster.borrow().nodes.keys().any(|node| *node != me);
    let view = core.mesh.as_ref().filter(|mesh| has_peers(mesh)).map(|mesh| mesh.gossip.view());
    let limit = config.mesh.as_ref().map(|settings| settings.link.ack_timeout);
    async move {
        let Some((limit, view)) = limit.zip(view) else { return };
        let is_current_within = async |limit| {
            let is_current = async {
                while trust.wait_until_caught_up(limit).await && !records.is_followed() {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            };
            tokio::time::timeout(limit, is_current).await.is_ok() && trust.is_caught_up()
        };
        if !is_current_within(limit).await && view.borrow().has_live_peer() {
            is_current_within(FAR_PEER_WAIT.saturating_sub(limit)).await;
        }
    }
}

/// Returns once it is decided whether this process joins the mesh. Only the member of a cluster has a standing.
pub(super) async fn start(core: &Core, config: &Config, sources: Option<&Sources>) -> Option<Arc<Standing>> {
    let (mesh, settings) = core.mesh.as_ref().zip(config.mesh.as_ref())?;
    let (cluster, invites) = (settings.cluster()?, Invites(core.records.clone()));
    let signer = settings.cluster_key.clone().map(|key| Signer {
        key,
        ticket_lifetime_ms: settings.ticket_lifetime_ms,
        secret_file: config.secret_file.clone(),
        audit: core.audit.clone(),
        config_file: sources.and_then(|sources| sources.file.clone()),
        listeners: [config.front.http.clone(), config.front.https.clone()],
        invites: invites.clone(),
        view: mesh.gossip.view(),
        clock: core.clock,
        counters: Arc::clone(&core.admissions),
        counting: Default::default(),
    });
    let parts = join::Parts {
        cluster: cluster.id,
        identity: Arc::clone(&core.identity),
        is_signer: cluster.is_signer,
        ticket_lifetime_ms: settings.ticket_lifetime_ms,
        membership: Membership::of(&config.node.data),
        invites: invites.clone(),
        gossip: mesh.gossip.clone(),
        clock: core.clock,
        seeds: settings.gossip.peers.clone(),
        local: mesh.listen.ip(),
        withdraw: mesh.withdrawal(),
    };
    let standing = Arc::new(Standing::new(parts, mesh.addresses.mesh, settings.advertise));
    core.tasks.keep_until("joins", &core.stop, join::serve(mesh.link.joins(), Arc::clone(&standing), signer));
    mesh.listen();
    standing.check_in_first().await;

    let (checked, renewed) = (Arc::clone(&standing), Arc::clone(&standing));
    core.tasks.keep_until("check-ins", &core.stop, async move { checked.keep_checking().await });
    mesh.keep_while_member("ticket", async move { renewed.keep_ticket().await });
    // The catalog may change under the node, as when an older one merges into it.
    let (mut catalog, me) = (core.records.watch(), core.identity.id);
    mesh.keep_while_member("signer record", async move {
        loop {
            let is_recorded = invites.set_signer(me, cluster.is_signer).await.is_ok();
            tokio::time::sleep(RETRY_AFTER).await;
            if is_recorded && catalog.changed().await.is_err() {
                return;
            }
        }
    });
    if let Some(task) = reseal(core, config) {
        mesh.spawn_while_member(task);
    }
    let copying = copy_dns(core.records.clone(), Membership::of(&config.node.data));
    core.tasks.keep_until("copy of the DNS settings", &core.stop, copying);
    Some(standing)
}

/// Keeps the membership's copy of the mesh's `[dns]` up to date.
async fn copy_dns(records: Records, membership: Membership) {
    let mut copied: Option<String> = None;
    let mut changes = records.watch();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let catalog = records.catalog();
        let toml = catalog.value(SETTING.name, "dns").unwrap_or_default();
        // A new member has the text of its grant before it has the record.
        if catalog.record(SETTING.name, "dns").is_none() || copied.as_deref() == Some(toml) {
            continue;
        }

        let toml = toml.to_owned();
        copied = Some(toml.clone());
        let membership = membership.clone();
        if let Ok(Err(error)) = spawn_blocking(move || membership.store_dns(&toml)).await {
            tracing::warn!("the checks before a start may miss the ports for DNS: {error:#}");
        }
    }
}

/// Seals the tokens from the node's time alone with the cluster secret. Earlier releases joined with the key of that time.
fn reseal(core: &Core, config: &Config) -> Option<impl Future<Output = ()> + use<>> {
    let file = Membership::of(&config.node.data).former_key_file();
    let former = lone_secret(read_key(&file).as_ref().unwrap_or(&core.identity.keypair))?;
    let tokens = IssuedTokens::new(core.records.clone(), Some(config.front.secret.clone()?));
    let (trust, clock) = (core.trust.clone(), core.clock);
    Some(async move {
        // Only a node that is up to date knows which of them are revoked.
        while !(trust.is_caught_up()
            && trust.is_fenced(clock.up_ms())
            && tokens.reseal(&former).await.is_ok())
        {
            tokio::time::sleep(RETRY_AFTER / 4).await;
        }
    })
}
