//! The push workload: one bucket gets whole releases while clients read it, and another gets single files.
//!
//! Each file's length says which push it is of, and its bytes follow from that.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::mesh::{Mesh, Target};
use crate::{
    chaos::history::{Event, Found, Push, PushRead, Pushed, RELEASE_FILES},
    client::{Client, HttpRequest},
    origin::pattern,
    topology::Topology,
};

const RELEASES: &str = "releases";
const FILES: &str = "files";
const BYTES_MIN: u64 = 2000;
/// One in this many single files is longer than a block of 4 MiB.
const LARGE_EVERY: u64 = 16;
const LARGE_BYTES: u64 = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(20);
const READ_EVERY: Duration = Duration::from_millis(250);
/// After healing, nodes may need this long until they ask each other again.
const RECOVERY: Duration = Duration::from_secs(15);

/// Adds the two services that the workload pushes to.
pub fn add_buckets(topology: &mut Topology) {
    let services = topology.node.entry("services").or_insert_with(|| toml::Value::Array(Vec::new()));
    let Some(services) = services.as_array_mut() else { return };
    for name in [RELEASES, FILES] {
        let service = format!("name = '{name}'\nhosts = ['{name}.test']\nbucket = {{}}");
        services.push(toml::Value::Table(service.parse().expect("it is TOML")));
    }
}

pub(super) struct Publisher<'a> {
    mesh: &'a Mesh,
    client: Client,
    every: Duration,
    acknowledged: Mutex<BTreeSet<Pushed>>,
}

impl<'a> Publisher<'a> {
    /// There is no publisher at a rate of zero.
    pub fn new(mesh: &'a Mesh, pushes_per_s: f64) -> Option<Self> {
        // Releases and single files each make half of the rate.
        let every = Duration::try_from_secs_f64(2.0 / pushes_per_s).ok()?;
        let client = Client::new(TIMEOUT, 2 * LARGE_BYTES as usize);
        Some(Self { mesh, client, every, acknowledged: Mutex::default() })
    }

    /// Pushes and reads until the end, then finishes the pushes in flight.
    pub async fn run(&self, end: &(dyn Fn() -> bool + Sync)) {
        let readers =
            self.mesh.nodes.iter().map(|node| {
                repeat(READ_EVERY * self.mesh.slowdown, end, move |turn| self.browse(node, turn))
            });
        tokio::join!(
            repeat(self.every, end, |number| self.push(Pushed::Release(number), number)),
            repeat(self.every, end, |number| self.push(Pushed::File(number), number + 1)),
            futures_util::future::join_all(readers),
        );
    }

    /// Reads all that was acknowledged at every node: as a visitor, and past the cache, which could hide a loss.
    pub async fn read_everything(&self) -> Result<()> {
        let acknowledged = self.acknowledged.lock().clone();
        let mut files = BTreeSet::new();
        for what in acknowledged {
            match what {
                Pushed::File(number) => files.extend([(FILES, number)]),
                Pushed::Release(_) => files.extend((0..RELEASE_FILES as u64).map(|name| (RELEASES, name))),
            }
        }
        anyhow::ensure!(!files.is_empty(), "no push was acknowledged: the history says why");
        let deadline = Instant::now() + RECOVERY;
        self.client.forget();
        let reads = self
            .mesh
            .nodes
            .iter()
            .filter(|node| node.is_member())
            .flat_map(|node| files.iter().map(move |file| (node, *file)));
        let reads = stream::iter(reads).for_each_concurrent(4, |(node, (bucket, name))| async move {
            for ask in
                [node.admin.ask(&format!("/v1/buckets/{bucket}/files/{name}")), visit(node, bucket, name)]
            {
                let mut read = self.read(node, &ask, bucket, name).await;
                while matches!(read.found, Found::Failed(_)) && Instant::now() < deadline {
                    self.mesh.recorder.record(Event::PushRead(read)).await;
                    sleep(READ_EVERY).await;
                    read = self.read(node, &ask, bucket, name).await;
                }
                self.mesh.recorder.record(Event::PushRead(PushRead { is_last: true, ..read })).await;
            }
        });
        reads.await;
        Ok(())
    }

    async fn push(&self, what: Pushed, turn: u64) {
        let node = &self.mesh.nodes[self.mesh.through_nth(turn)];
        let at_us = self.mesh.clock.now_us();
        let receipt = match what {
            Pushed::File(name) => {
                self.call(node, Method::PUT, &format!("{FILES}/files/{name}"), content(what, name)).await
            }
            Pushed::Release(_) => self.release(node, what).await,
        };
        if receipt.is_ok() {
            self.acknowledged.lock().insert(what);
        }
        let applied = receipt.iter().filter_map(|receipt| receipt["applied"].as_array()).flatten();
        let applied = applied.filter_map(|entry| Some(entry.as_str()?.to_owned())).collect();
        let (done_us, error) = (self.mesh.clock.now_us(), receipt.err().map(|error| format!("{error:#}")));
        let push = Push { node: node.name.clone(), what, at_us, done_us, applied, error };
        self.mesh.recorder.record(Event::Push(push)).await;
    }

    async fn release(&self, node: &Target, what: Pushed) -> Result<Value> {
        let mut files = Vec::new();
        for name in 0..RELEASE_FILES as u64 {
            let bytes = content(what, name);
            let block = format!("{}-{}", blake3::hash(&bytes), bytes.len());
            self.call(node, Method::PUT, &format!("{RELEASES}/blocks/{block}"), bytes)
                .await
                .context("a block")?;
            files.push(json!({ "path": name.to_string(), "blocks": [block] }));
        }
        let body = json!({ "files": files }).to_string().into();
        self.call(node, Method::POST, &format!("{RELEASES}/releases"), body).await
    }

    async fn call(&self, node: &Target, method: Method, path: &str, body: Bytes) -> Result<Value> {
        let kind = if method == Method::POST { "application/json" } else { "application/octet-stream" };
        let ask = node.admin.ask(&format!("/v1/buckets/{path}")).field("content-type", kind);
        self.client.ask(&HttpRequest { method, body, ..ask }).await?.json()
    }

    /// Reads one file of the release, and lists all of them.
    async fn browse(&self, node: &Target, turn: u64) {
        if !node.is_member() {
            return;
        }
        let name = turn % RELEASE_FILES as u64;
        let read = self.read(node, &visit(node, RELEASES, name), RELEASES, name).await;
        self.mesh.recorder.record(Event::PushRead(read)).await;
        let at_us = self.mesh.clock.now_us();
        if let Ok(listing) = self.call(node, Method::GET, &format!("{RELEASES}/files"), Bytes::new()).await {
            let files = listing["files"].as_array().into_iter().flatten();
            let releases = files.map(|file| release_of(file["bytes"].as_u64().unwrap_or(0))).collect();
            self.mesh.recorder.record(Event::PushListing { node: node.name.clone(), at_us, releases }).await;
        }
    }

    async fn read(&self, node: &Target, ask: &HttpRequest, bucket: &str, name: u64) -> PushRead {
        let at_us = self.mesh.clock.now_us();
        let found = match self.client.ask(ask).await {
            Ok(answer) if answer.status == 200 => {
                let what = match bucket {
                    FILES => Pushed::File(name),
                    _ => Pushed::Release(release_of(answer.body.len() as u64)),
                };
                if answer.body == content(what, name) { Found::Intact(what) } else { Found::Damaged }
            }
            Ok(answer) if answer.status == 404 => Found::Absent,
            Ok(answer) => {
                Found::Failed(format!("{}: {}", answer.status, String::from_utf8_lossy(&answer.body)))
            }
            Err(error) => Found::Failed(error.to_string()),
        };
        PushRead {
            node: node.name.clone(),
            path: format!("{}{}", ask.host, ask.target),
            at_us,
            done_us: self.mesh.clock.now_us(),
            is_last: false,
            found,
        }
    }
}

/// Runs `step` with the numbers from 1, one at a time and at most once in `every`.
async fn repeat<F: Future<Output = ()>>(
    every: Duration,
    is_over: &(dyn Fn() -> bool + Sync),
    step: impl Fn(u64) -> F,
) {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut number = 0;
    while !is_over() {
        ticks.tick().await;
        number += 1;
        step(number).await;
    }
}

fn visit(node: &Target, bucket: &str, name: u64) -> HttpRequest {
    HttpRequest::get(node.http, &format!("{bucket}.test"), &format!("/{name}"))
}

fn content(what: Pushed, name: u64) -> Bytes {
    let bytes = match what {
        Pushed::File(number) if number % LARGE_EVERY == 2 => LARGE_BYTES + number,
        Pushed::File(number) | Pushed::Release(number) => BYTES_MIN + number,
    };
    pattern((bytes << 32) | name, 0, bytes as usize).into()
}

fn release_of(bytes: u64) -> u64 {
    bytes.saturating_sub(BYTES_MIN)
}
