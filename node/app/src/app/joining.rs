//! Starts the tasks that admit machines and renew tickets.

use std::{sync::Arc, time::Duration};

use starling_proto::ticket::Admission;

use super::core::Core;
use crate::{
    config::{Config, Sources},
    invites::Invites,
    join::{Membership, Renewal, Signer},
};

const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) fn start(core: &Core, config: &Config, sources: Option<&Sources>) {
    let (Some(mesh), Some(settings)) = (&core.mesh, &config.mesh) else { return };
    let Admission::Cluster(cluster) = settings.admission else { return };
    let (invites, clock) = (Invites(core.records.clone()), core.clock);
    let ticket_lifetime_ms = settings.ticket_lifetime_ms;
    if let Some(key) = settings.cluster_key.clone() {
        let signer = Signer {
            key,
            ticket_lifetime_ms,
            secret_file: config.outline.file("mesh.secret_file"),
            audit: core.audit.clone(),
            config_file: sources.and_then(|sources| sources.file.clone()),
            invites: invites.clone(),
            view: mesh.gossip.view(),
            clock,
            counters: Arc::clone(&core.admissions),
        };
        mesh.spawn_while_member(signer.run(mesh.link.joins()));
    }
    let (membership, identity) = (Membership::of(&config.node.data), Arc::clone(&core.identity));
    let (me, is_signer, gossip) = (identity.id, settings.cluster_key.is_some(), mesh.gossip.clone());
    let renewal = Renewal {
        cluster,
        ticket_lifetime_ms,
        membership,
        identity,
        invites: invites.clone(),
        gossip,
        clock,
    };
    mesh.spawn_while_member(renewal.run());
    // The catalog may change under the node, as when an older one merges into it.
    let mut catalog = core.records.watch();
    mesh.spawn_while_member(async move {
        loop {
            let is_recorded = invites.set_signer(me, is_signer).await.is_ok();
            tokio::time::sleep(RETRY_AFTER).await;
            if is_recorded && catalog.changed().await.is_err() {
                return;
            }
        }
    });
}
