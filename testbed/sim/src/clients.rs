//! Visitors who read, and publishers who purge.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use starling_base::records::CommitError;
use starling_cluster::purges::{PurgeRequest, Wait};
use starling_proto::{
    members::Status,
    purge::{Mode, Selector},
    ring::Hop,
};
use starling_testbed::{
    chaos::history::{By, Ended, Event, Fact, Kind, Outcome, Purge, Read},
    client::Protocol,
    versioned::{Host, Object, Scope},
};

use crate::{edge::url_of, node::Node, plan::one_of, world::World};

pub const OBJECTS: u32 = 8;
const ATTEMPTS: u32 = 2;
const TIMEOUT: Duration = Duration::from_secs(5);

pub fn object(number: u32) -> Object {
    let host = if number.is_multiple_of(2) { Host::Available } else { Host::Strict };
    Object { host, group: number / 2 % 2, name: number / 4, bytes: 1 }
}

/// A node that takes requests, if the drawn machine has one.
pub fn any_node(world: &World, rng: &mut ChaCha8Rng) -> Option<&'static Node> {
    world.node(rng.random_range(0..world.machines.len())).filter(|node| node.process.is_running())
}

pub async fn visit(world: &World, mut rng: ChaCha8Rng) {
    let Some(node) = any_node(world, &mut rng) else { return };
    look_at(node);
    for _ in 0..2 {
        read(node, object(rng.random_range(0..OBJECTS)), false).await;
    }
}

/// Records what `starling status` would show.
pub fn look_at(node: &Node) {
    let (world, view) = (node.process.world, node.view());
    let versions =
        node.logs.stamp().iter().map(|(region, at)| (region.to_string(), at.to_string())).collect();
    let caught_up = node.replication.trust.is_caught_up();
    world.record(Event::Knows {
        node: node.name(),
        at_us: world.now_us(),
        done_us: world.now_us(),
        versions,
        caught_up,
    });
    let dead = view.members.values().filter(|member| member.status == Status::Dead);
    let dead = Vec::from_iter(dead.map(|member| member.profile.name().to_owned()));
    if !dead.is_empty() {
        world.observe(node.process.site(), Fact::Dead(dead));
    }
}

pub async fn read(node: &Node, object: Object, is_last: bool) {
    let world = node.process.world;
    let at_us = world.now_us();
    let Some((body, cache)) = node.process.run(node.get(object.clone(), Hop::Client)).await else { return };
    let outcome = Outcome::Answered { status: 200, version: Some(body.version), damaged: None, cache };
    let wanted = world.history.lock().len() as u64;
    world.record(Event::Read(Read {
        wanted,
        attempt: 1,
        node: node.name(),
        object,
        protocol: Protocol::H1,
        kind: Kind::Whole,
        at_us,
        done_us: world.now_us(),
        is_last,
        outcome,
    }));
}

/// Changes something at the origin, and purges it. After a failure it tries again with the same key.
pub async fn publish(world: &World, mut rng: ChaCha8Rng) {
    let Object { host, group, name, .. } = object(rng.random_range(0..OBJECTS));
    // A wide purge hides the loss of an earlier one, so those are rare.
    let (scope, by, selector) = match rng.random_range(0..24) {
        0 => (Scope::All(host), By::All, Selector::Service),
        1 => (Scope::Group(host, group), By::Tag, Selector::Tag(group.to_string())),
        2 => (Scope::Group(host, group), By::Prefix, Selector::Prefix(format!("{}/o/{group}/", host.name()))),
        _ => (Scope::Object(host, group, name), By::Url, Selector::Url(url_of(host, group, name))),
    };
    let longest = if host == Host::Strict { Wait::Fenced } else { Wait::Applied };
    let wait = one_of(&mut rng, &[Wait::Committed, Wait::Applied, Wait::Applied, longest, longest]);
    let publication = Publication::new(world, scope, by, request(host, selector, wait));
    for attempt in 1..=ATTEMPTS {
        if let Some(node) = any_node(world, &mut rng)
            && matches!(publication.purge_at(node, attempt).await, Ended::Acknowledged { .. })
        {
            return;
        }
    }
}

/// Changes one object at the origin, and purges it once at this node.
pub async fn purge_url(node: &Node, object: &Object) {
    purge_and_wait(node, object, Wait::Applied, TIMEOUT).await;
}

pub async fn purge_and_wait(
    node: &Node,
    &Object { host, group, name, .. }: &Object,
    wait: Wait,
    timeout: Duration,
) -> Ended {
    let request = PurgeRequest { timeout, ..request(host, Selector::Url(url_of(host, group, name)), wait) };
    Publication::new(node.process.world, Scope::Object(host, group, name), By::Url, request)
        .purge_at(node, 1)
        .await
}

fn request(host: Host, selector: Selector, wait: Wait) -> PurgeRequest {
    PurgeRequest {
        service: host.service().to_owned(),
        selectors: vec![selector],
        mode: Mode::Hard,
        wait,
        timeout: if wait == Wait::Fenced { 2 * TIMEOUT } else { TIMEOUT },
        key: None,
    }
}

/// A new version at the origin, and the purge for it.
struct Publication {
    scope: Scope,
    by: By,
    version: u64,
    request: PurgeRequest,
}

impl Publication {
    fn new(world: &World, scope: Scope, by: By, request: PurgeRequest) -> Self {
        let version = world.origin.publish(&scope);
        world.record(Event::Published {
            at_us: world.now_us(),
            done_us: world.now_us(),
            scope: scope.clone(),
            version,
        });
        Self { scope, by, version, request: PurgeRequest { key: Some(version.into()), ..request } }
    }

    async fn purge_at(&self, node: &Node, attempt: u32) -> Ended {
        let world = node.process.world;
        let at_us = world.now_us();
        let ended = match node.process.run(node.purges.purge(self.request.clone())).await {
            Some(Ok(receipt)) => Ended::Acknowledged {
                id: receipt.id.unwrap_or_default(),
                complete: receipt.complete,
                fenced: receipt.fenced,
                applied: receipt.applied.into_iter().map(|applied| applied.node).collect(),
                dead: receipt.dead,
            },
            Some(Err(CommitError::Unknown(why) | CommitError::NotDurable(why))) => Ended::Unknown { why },
            Some(Err(error)) => Ended::Refused { why: error.to_string() },
            None => Ended::Unknown { why: "the node has ended".to_owned() },
        };
        world.record(Event::Purge(Purge {
            key: format!("v{}", self.version),
            attempt,
            node: node.name(),
            scope: self.scope.clone(),
            by: self.by,
            soft: false,
            wait: self.request.wait.as_str().to_owned(),
            at_us,
            done_us: world.now_us(),
            ended: ended.clone(),
        }));
        ended
    }
}
