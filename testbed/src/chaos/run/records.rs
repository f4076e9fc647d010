//! The workload of records: it creates services, tokens and certificates in turn, and deletes every other one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Result, ensure};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::mesh::{Mesh, Target};
use crate::{
    chaos::history::{Event, RecordChange},
    client::HttpRequest,
    topology::Topology,
};

const KINDS: [&str; 3] = ["service", "token", "certificate"];
/// A record is deleted this many turns after its creation. The number is odd, so that all kinds are.
const LIFETIME: u64 = 5;
/// Certificates are compared every 15 s.
const RECOVERY: Duration = Duration::from_secs(40);

/// Gives the nodes the secret with which they share certificates, and a listener without which they list none.
pub fn allow_certificates(topology: &mut Topology) {
    for (section, key, value) in
        [("mesh", "secret_file", "../../cluster.secret"), ("node", "https", "127.0.0.1:0")]
    {
        let section = topology.node.entry(section).or_insert_with(|| toml::Table::new().into());
        section.as_table_mut().map(|section| section.insert(key.to_owned(), value.into()));
    }
}

pub(super) struct Registrar<'a> {
    mesh: &'a Mesh,
    every: Duration,
    /// Whether each name must be listed, where that is known.
    expected: Mutex<BTreeMap<String, bool>>,
}

impl<'a> Registrar<'a> {
    /// There is none at a rate of zero.
    pub fn new(mesh: &'a Mesh, records_per_s: f64) -> Option<Self> {
        Some(Self {
            mesh,
            every: Duration::try_from_secs_f64(1.0 / records_per_s).ok()?,
            expected: Mutex::default(),
        })
    }

    pub async fn run(&self, is_over: impl Fn() -> bool) {
        for turn in (0..).take_while(|_| !is_over()) {
            self.change(turn, false, turn).await;
            if turn >= LIFETIME && turn % 2 == 1 {
                self.change(turn - LIFETIME, true, turn + 1).await;
            }
            sleep(self.every).await;
        }
    }

    /// Records what each node lists, once that is right or the time for recovery has passed.
    pub async fn list_everything(&self) -> Result<()> {
        let (expected, deadline) = (self.expected.lock().clone(), Instant::now() + RECOVERY);
        for node in &self.mesh.nodes {
            let mut names = list(node).await?;
            while expected.iter().any(|(name, is_listed)| names.contains(name) != *is_listed)
                && Instant::now() < deadline
            {
                sleep(Duration::from_millis(500)).await;
                names = list(node).await?;
            }
            let at_us = self.mesh.clock.now_us();
            self.mesh.recorder.record(Event::Records { node: node.name.clone(), at_us, names }).await;
        }
        Ok(())
    }

    async fn change(&self, number: u64, is_deleted: bool, turn: u64) {
        let (node, kind) =
            (&self.mesh.nodes[self.mesh.through_nth(turn / 3)], KINDS[number as usize % KINDS.len()]);
        let name = format!("{kind}-{number}");
        let error = send(node, kind, &name, is_deleted).await.err().map(|error| format!("{error:#}"));
        match error {
            None => self.expected.lock().insert(name.clone(), !is_deleted),
            Some(_) => self.expected.lock().remove(&name),
        };
        self.mesh
            .recorder
            .record(Event::Record(RecordChange { node: node.name.clone(), name, is_deleted, error }))
            .await;
    }
}

async fn send(node: &Target, kind: &str, name: &str, is_deleted: bool) -> Result<()> {
    let (path, host) = (format!("/v1/{kind}s/{name}"), format!("{name}.test"));
    let (method, path, body) = match kind {
        _ if is_deleted => (Method::DELETE, path, String::new()),
        "service" => {
            (Method::PUT, path, json!({ "hosts": [host], "origins": ["http://127.0.0.1:1"] }).to_string())
        }
        "token" => {
            (Method::POST, "/v1/tokens".to_owned(), json!({ "name": name, "scopes": ["read"] }).to_string())
        }
        _ => {
            let made = rcgen::generate_simple_self_signed([host])?;
            (Method::PUT, path, made.cert.pem() + &made.signing_key.serialize_pem())
        }
    };
    let ask = node.admin.ask(&path).field("content-type", "application/json");
    let answer = node.admin.send(&HttpRequest { method, body: body.into(), ..ask }).await?;
    ensure!(answer.status.is_success(), "{}: {}", answer.status, String::from_utf8_lossy(&answer.body));
    Ok(())
}

async fn list(node: &Target) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for kinds in KINDS.map(|kind| format!("{kind}s")) {
        let answer: Value = node.admin.get(&format!("/v1/{kinds}")).await?;
        let listed = answer[&kinds].as_array().into_iter().flatten();
        names.extend(listed.filter_map(|item| Some(item["name"].as_str()?.to_owned())));
    }
    Ok(names)
}
