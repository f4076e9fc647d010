//! Keeps the roster informed of where visitors reach this node.

use std::{sync::Arc, time::Duration};

use starling_base::{clock::next_tick, tasks::Tasks};
use starling_proto::roster::Roster;
use tokio::time::{Instant, sleep};

use super::{core::Core, listeners::Listeners};
use crate::{config::Config, routing::public_addresses, status::Reporter};

const TICK: Duration = Duration::from_secs(1);
/// The machine may get another address, as by DHCP.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// `core.public` has the addresses and listeners when this returns.
pub(super) fn start(core: &Core, config: &Config, listeners: &Listeners) {
    let (all, written) = (listeners.front.addresses(), config.machine.public_addresses.clone());
    let (http, https) = all.split_at(config.front.http.len().min(all.len()));
    core.public.send_modify(|public| (public.http, public.https) = (http.to_vec(), https.to_vec()));
    let mesh = core.mesh.as_ref().map(|mesh| (mesh.gossip.view(), mesh.addresses));
    let (public, roster, records) = (core.public.clone(), core.roster.clone(), core.records.clone());
    let (mut draining, mut changes, mut looked) = (core.draining.subscribe(), public.subscribe(), None);
    let mut catalog = records.watch();
    let mut update = move |is_draining: bool| {
        let advertised = mesh.as_ref().map(|(view, first)| {
            let view = Arc::clone(&view.borrow());
            view.members.get(&view.me).map_or(*first, |me| me.profile.addresses).mesh.ip()
        });
        if looked.is_none_or(|(known, at): (_, Instant)| known != advertised || at.elapsed() > LOOK_EVERY) {
            looked = Some((advertised, Instant::now()));
            let addresses =
                if written.is_empty() { public_addresses(&all, advertised) } else { written.clone() };
            public.send_modify(|public| public.addresses = addresses);
        }
        // Only DNS reads this, so other meshes are spared an entry in the log at each start and stop.
        let is_draining = is_draining
            && Roster::of(&records.catalog())
                .nodes
                .values()
                .flat_map(|node| &node.public)
                .any(|one| !one.dns.is_empty());
        public.send_if_modified(|public| {
            std::mem::replace(&mut public.is_draining, is_draining) != is_draining
        });
        roster.iter().for_each(|roster| roster.publish(public.borrow().clone()));
    };
    update(true);
    let mut started = core.has_started.subscribe();
    core.tasks.keep_until("public addresses", &core.stop, async move {
        loop {
            tokio::select! {
                Ok(()) = draining.changed() => {}
                Ok(()) = changes.changed() => {}
                Ok(()) = started.changed() => {}
                Ok(()) = catalog.changed() => {}
                () = next_tick(TICK) => {}
            }
            let is_draining = *draining.borrow() || !*started.borrow();
            update(is_draining);
        }
    });
}

/// DNS names a node only once it has the mesh's certificates, rules and places.
pub(super) fn note_start(core: &Core, reporter: Arc<Reporter>) {
    let started = core.has_started.clone();
    core.tasks.start_until(&core.stop, async move {
        while !reporter.has_started() {
            sleep(TICK / 4).await;
        }
        started.send_replace(true);
    });
}
