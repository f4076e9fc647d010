//! The workload of records. In each round of a kind, two nodes create an item each, and a third deletes an older one.

mod kinds;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use self::kinds::ItemKind;
use self::kinds::{Api, Conflict};
use super::{Workload, mesh::Mesh};
use crate::{
    chaos::history::{Event, Listing, Lookup, RecordChange},
    client::{Client, HttpRequest},
    topology::{Topology, merge},
};

const CHANGES_PER_ROUND: f64 = 3.0;
/// Beyond this many items of a kind, a round deletes as many as it creates.
const ITEMS_MAX: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 16 << 20;
const VISIT_EVERY: Duration = Duration::from_secs(1);
/// Certificates are compared every 15 s.
const RECOVERY: Duration = Duration::from_secs(40);

/// Adds what these kinds need to the nodes' configuration.
pub fn configure(topology: &mut Topology, kinds: &[ItemKind]) {
    let table = |text: &str| text.parse::<toml::Table>().expect("it is TOML");
    // Without a listener, a node lists no certificates.
    merge(&mut topology.node, table("node.https = '127.0.0.1:0'"));
    if !topology.joined {
        merge(&mut topology.node, table("mesh.secret_file = '../../cluster.secret'"));
    }
    if kinds.contains(&ItemKind::Ban) || kinds.contains(&ItemKind::Blackhole) {
        merge(&mut topology.node, table(kinds::SETTINGS));
    }
    if let Some(services) = topology.node.get_mut("services").and_then(toml::Value::as_array_mut) {
        services.push(table(kinds::APP).into());
    }
}

pub(super) struct Registrar<'a> {
    mesh: &'a Mesh,
    workload: &'a Workload,
    client: Client,
    origin: SocketAddr,
    /// The interval between the rounds of one kind.
    every: Duration,
    created: AtomicU64,
    /// Whether each name must be listed, where that is known.
    expected: Mutex<BTreeMap<String, bool>>,
}

impl<'a> Registrar<'a> {
    /// There is none at a rate of zero.
    pub fn new(mesh: &'a Mesh, workload: &'a Workload, origin: SocketAddr) -> Option<Self> {
        let changes = CHANGES_PER_ROUND * workload.items.len() as f64;
        Some(Self {
            mesh,
            workload,
            client: Client::new(TIMEOUT, ANSWER_BYTES_MAX),
            origin,
            every: Duration::try_from_secs_f64(changes / workload.records_per_s).ok()?,
            created: AtomicU64::new(1),
            expected: Mutex::default(),
        })
    }

    pub async fn prepare(&self) -> Result<()> {
        for kind in &self.workload.items {
            let prepared = self.api(self.mesh.through_nth(0)).prepare(*kind).await;
            prepared.with_context(|| format!("cannot prepare for items of the kind {}", kind.name()))?;
        }
        Ok(())
    }

    /// Changes and visits until the end, then finishes the calls in flight.
    pub async fn run(&self, end: &CancellationToken) {
        let rounds = (0..).zip(&self.workload.items).map(|(number, kind)| self.rounds(*kind, number, end));
        tokio::join!(
            join_all(rounds),
            join_all((0..self.mesh.nodes.len()).map(|node| self.visits(node, end)))
        );
    }

    /// Creates items at a node that need not be a member. The mesh must have them by the next audit.
    pub async fn write(&self, node: usize) -> Result<()> {
        use ItemKind::*;
        for kind in [Service, Token, List, Feed, Function, Key] {
            if self.workload.items.contains(&kind) {
                self.create(kind, node, node)
                    .await
                    .with_context(|| format!("no {} is created", kind.name()))?;
            }
        }
        Ok(())
    }

    /// Records what each node has, once that includes all changes so far or the time for recovery has passed.
    pub async fn audit(&self, nodes: &[usize]) {
        let (since_us, deadline) = (self.mesh.clock.now_us(), Instant::now() + RECOVERY);
        let due = self.expected.lock().clone();
        let is_right = |listing: &Listing| {
            let expected = self.expected.lock();
            let mut due = due.iter().filter(|(name, is_listed)| expected.get(*name) == Some(is_listed));
            due.all(|(name, is_listed)| listing.defect(name, !is_listed).is_none())
        };
        join_all(nodes.iter().map(async |node| {
            let mut listing = self.listing(*node, since_us).await;
            while !is_right(&listing) && Instant::now() < deadline {
                sleep(Duration::from_secs(2)).await;
                listing = self.listing(*node, since_us).await;
            }
            self.mesh.recorder.record(Event::Records(listing)).await;
        }))
        .await;
    }

    async fn listing(&self, node: usize, since_us: u64) -> Listing {
        let (api, mut names, mut broken) = (self.api(node), BTreeSet::new(), BTreeMap::new());
        for kind in &self.workload.items {
            for (id, listed) in self.list(*kind, node).await {
                names.insert(kind.label(&id));
                if let Err(error) = api.works(*kind, &id, &listed).await {
                    broken.insert(kind.label(&id), format!("{error:#}"));
                }
            }
        }
        let conflicts = api.conflicts().await.unwrap_or_default();
        Listing {
            node: api.node.name.clone(),
            since_us,
            at_us: self.mesh.clock.now_us(),
            names,
            broken,
            conflicts,
        }
    }

    async fn rounds(&self, kind: ItemKind, number: u32, end: &CancellationToken) {
        let mut pause = sleep(self.every * number / self.workload.items.len() as u32);
        let (mut items, mut turn) = (VecDeque::<String>::new(), u64::from(number));
        while end.run_until_cancelled(pause).await.is_some() {
            pause = sleep(self.every);
            turn += 1;
            let [first, second, third] = [0, 1, 2].map(|offset| self.mesh.through_nth(turn + offset));
            // A node deletes only what it lists, since removing an unknown entry may rightly change nothing.
            let listed = self.list(kind, third).await;
            let count = items.len().min(if items.len() > ITEMS_MAX { 2 } else { 1 });
            let old: Vec<String> = items.drain(..count).filter(|id| listed.contains_key(id)).collect();
            let deletions = async {
                for id in &old {
                    let deleted =
                        async { self.api(third).delete(kind, id, &listed[id]).await.map(|_| id.clone()) };
                    self.change(kind, id, true, third, deleted).await;
                }
            };
            let (one, other) = (self.create(kind, first, second), self.create(kind, second, third));
            let ((), one, other) = match self.workload.is_concurrent {
                true => tokio::join!(deletions, one, other),
                false => (deletions.await, one.await, other.await),
            };
            items.extend(one.into_iter().chain(other));
        }
    }

    async fn create(&self, kind: ItemKind, node: usize, rival: usize) -> Option<String> {
        let id = kind.id(self.created.fetch_add(1, Relaxed));
        self.change(kind, &id, false, node, Box::pin(self.api(node).create(kind, &id, self.api(rival)))).await
    }

    /// Records a change, and returns the item's id if it was acknowledged.
    async fn change(
        &self,
        kind: ItemKind,
        id: &str,
        is_deleted: bool,
        node: usize,
        change: impl Future<Output = Result<String>>,
    ) -> Option<String> {
        // A change at a node that has not caught up is concurrent with those that it lacks.
        if !self.workload.is_concurrent {
            let ready = self.client.ask(&self.mesh.nodes[node].admin.ask("/readyz")).await.ok()?;
            ready.status.is_success().then_some(())?;
        }
        let at_us = self.mesh.clock.now_us();
        self.expected.lock().remove(&kind.label(id));
        let changed = change.await;
        let name = kind.label(changed.as_deref().unwrap_or(id));
        if changed.is_ok() {
            self.expected.lock().insert(name.clone(), !is_deleted);
        }
        let change = RecordChange {
            node: self.mesh.nodes[node].name.clone(),
            name,
            is_deleted,
            at_us,
            done_us: self.mesh.clock.now_us(),
            is_conflict: changed.as_ref().is_err_and(|error| error.is::<Conflict>()),
            error: changed.as_ref().err().map(|error| format!("{error:#}")),
        };
        self.mesh.recorder.record(Event::Record(change)).await;
        changed.ok()
    }

    async fn list(&self, kind: ItemKind, node: usize) -> BTreeMap<String, Value> {
        let what = format!("listing each {}", kind.name());
        self.look(node, &what, self.api(node).list(kind)).await.unwrap_or_default()
    }

    async fn visits(&self, node: usize, end: &CancellationToken) {
        while end.run_until_cancelled(sleep(VISIT_EVERY)).await.is_some() {
            if self.mesh.nodes[node].is_member() && self.workload.items.contains(&ItemKind::Key) {
                let call = self.api(node).works(ItemKind::Function, "reader", &Value::Null);
                self.look(node, "a function that reads a key", call).await;
                self.look(node, "a hit", self.hit(node)).await;
            }
        }
    }

    /// Asks for an object that is never purged. A new owner or a new epoch may each cause one request to the origin.
    async fn hit(&self, node: usize) -> Result<()> {
        let request = HttpRequest::get(self.mesh.nodes[node].http, "site.test", "/demo/large?bytes=64");
        let mut status = String::new();
        for _ in 0..3 {
            status = self.client.ask(&request).await?.field("cache-status").unwrap_or_default().to_owned();
            if status.split([';', ',']).any(|parameter| parameter.trim() == "hit") {
                return Ok(());
            }
        }
        bail!("the third request in a row has {status:?}")
    }

    async fn look<T>(&self, node: usize, what: &str, read: impl Future<Output = Result<T>>) -> Option<T> {
        let (node, at_us) = (self.mesh.nodes[node].name.clone(), self.mesh.clock.now_us());
        let read = read.await;
        let (done_us, error) =
            (self.mesh.clock.now_us(), read.as_ref().err().map(|error| format!("{error:#}")));
        self.mesh
            .recorder
            .record(Event::Lookup(Lookup { node, what: what.to_owned(), at_us, done_us, error }))
            .await;
        read.ok()
    }

    fn api(&self, node: usize) -> Api<'_> {
        Api { node: &self.mesh.nodes[node], client: &self.client, origin: self.origin }
    }
}
