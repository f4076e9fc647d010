//! Tests of leases against scripted responses, in virtual time.

use std::collections::HashMap;

use starling_proto::purge::Versions;
use tokio::time::sleep;

use super::*;
use crate::purges::tests::{node, view_of};

const FENCE_MS: u64 = 5_000;

#[derive(Default)]
struct Script {
    own: Mutex<Option<Version>>,
    /// How long the own region and the delegate take to respond.
    delay: Mutex<Duration>,
    pace: Mutex<Pace>,
    heads: Mutex<HashMap<NodeId, Lease>>,
    leases: Mutex<HashMap<NodeId, Vec<Lease>>>,
    asked: Mutex<Vec<(&'static str, Option<NodeId>)>>,
}

impl Heads for Script {
    fn own(&self, _: Duration) -> BoxFuture<'static, Option<Version>> {
        self.asked.lock().push(("own", None));
        let head = *self.own.lock();
        sleep(*self.delay.lock()).map(move |()| head).boxed()
    }

    fn of(&self, node: NodeId, _: Duration) -> BoxFuture<'static, Option<Lease>> {
        self.asked.lock().push(("head", Some(node)));
        std::future::ready(self.heads.lock().get(&node).cloned()).boxed()
    }

    fn leases(&self, node: NodeId, timeout: Duration) -> BoxFuture<'static, Option<Vec<Lease>>> {
        self.asked.lock().push(("leases", Some(node)));
        let (delay, leases) = (*self.delay.lock(), self.leases.lock().get(&node).cloned());
        sleep(delay.min(timeout)).map(move |()| leases.filter(|_| delay <= timeout)).boxed()
    }

    fn pace(&self) -> Pace {
        *self.pace.lock()
    }
}

fn at(index: u64) -> Version {
    Version { epoch: 7, index }
}

fn lease(region: &str, index: u64, remaining_ms: u64) -> Lease {
    Lease { region: Region::new(region), head: at(index), remaining_ms }
}

/// The view of node 5 in the region `eu`.
fn view(others: &[(u8, &str, Status)]) -> Arc<View> {
    Arc::new(view_of(5, others.iter().copied().chain([(5, "eu", Status::Alive)])))
}

struct World {
    script: Arc<Script>,
    view: watch::Sender<Arc<View>>,
    stamp: watch::Sender<Stamp>,
    trust: Trust,
    clock: Clock,
    fence: Leases,
}

impl World {
    fn new(others: &[(u8, &str, Status)], applied: &[(&str, u64)]) -> Self {
        let (view, is_view) = watch::channel(view(others));
        let (stamp, stamps) = watch::channel(Stamp::default());
        let (script, trust, clock) = (Arc::new(Script::default()), Trust::default(), Clock::start());
        let fence = Leases::new(Parts {
            counters: Arc::default(),
            clock,
            trust: trust.clone(),
            view: is_view,
            stamps,
            roster: watch::channel(Arc::new(Roster {
                voters: ["eu", "us", "ap"]
                    .map(|region| (Region::new(region), vec![NodeId::default()]))
                    .into(),
                ..Roster::default()
            }))
            .1,
            region: Region::new("eu"),
            fence: Duration::from_millis(FENCE_MS),
        });
        let world = Self { script, view, stamp, trust, clock, fence };
        world.apply(applied);
        world
    }

    fn apply(&self, applied: &[(&str, u64)]) {
        let mut versions = Versions::default();
        applied.iter().for_each(|(region, index)| versions.set(Region::new(region), at(*index)));
        self.stamp.send_replace(Arc::new(versions));
        self.fence.publish();
    }

    async fn renew(&self) {
        self.fence.renew(&*self.script).await;
    }

    fn asked(&self) -> Vec<(&'static str, Option<NodeId>)> {
        std::mem::take(&mut self.script.asked.lock())
    }

    fn is_fenced(&self) -> bool {
        self.trust.is_fenced(self.clock.up_ms())
    }
}

#[tokio::test(start_paused = true)]
async fn the_delegate_asks_every_region_and_is_fenced_once_their_heads_are_applied() {
    let world = World::new(&[(7, "us", Status::Alive), (8, "us", Status::Alive)], &[("eu", 3)]);
    *world.script.own.lock() = Some(at(3));
    world.script.heads.lock().insert(node(8), lease("us", 2, FENCE_MS));
    world.renew().await;
    let asked = world.asked();
    assert_eq!(
        asked,
        [("own", None), ("head", Some(node(7))), ("head", Some(node(8)))],
        "one fails, another is asked"
    );
    assert!(!world.is_fenced(), "the head of us is not applied");
    world.apply(&[("eu", 3), ("us", 2)]);
    assert!(world.is_fenced());
    assert_eq!(world.fence.remaining_ms(), FENCE_MS);
}

#[tokio::test(start_paused = true)]
async fn others_ask_the_delegate_alone() {
    let world = World::new(&[(1, "eu", Status::Alive)], &[("eu", 3)]);
    *world.script.own.lock() = Some(at(3));
    world.script.leases.lock().insert(node(1), vec![lease("eu", 3, 4_000)]);
    world.renew().await;
    assert_eq!(world.asked(), [("leases", Some(node(1)))]);
    assert!(world.is_fenced() && world.fence.remaining_ms() <= 4_000, "only what time is left is handed on");
}

#[tokio::test(start_paused = true)]
async fn a_delegate_with_little_time_left_is_not_enough() {
    let world = World::new(&[(1, "eu", Status::Alive)], &[("eu", 3)]);
    *world.script.own.lock() = Some(at(3));
    world.script.leases.lock().insert(node(1), vec![lease("eu", 3, 40)]);
    world.renew().await;
    assert_eq!(world.asked(), [("leases", Some(node(1))), ("own", None)]);
    assert!(world.fence.remaining_ms() > 1_000, "the region itself gave a whole lease");
}

#[tokio::test(start_paused = true)]
async fn a_region_in_trouble_is_left_to_the_delegate_while_that_answers() {
    let world = World::new(&[(1, "eu", Status::Alive)], &[("eu", 3)]);
    world.script.leases.lock().insert(node(1), vec![named(Region::new("eu"))]);
    let tries_in_a_minute = async || {
        for _ in 0..60 {
            world.renew().await;
            sleep(Duration::from_secs(1)).await;
        }
        world.asked().iter().filter(|(what, _)| *what == "own").count()
    };
    assert_eq!(tries_in_a_minute().await, 8);

    world.script.leases.lock().clear();
    assert_eq!(tries_in_a_minute().await, 60);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_late_itself_waits_for_a_late_delegate_instead_of_asking_the_region() {
    for (lateness_ms, asks_region) in [(0, true), (100, false)] {
        let world = World::new(&[(1, "eu", Status::Alive)], &[("eu", 3)]);
        world.script.leases.lock().insert(node(1), vec![lease("eu", 3, FENCE_MS)]);
        *world.script.delay.lock() = Duration::from_secs(1);
        world.script.pace.lock().lateness = Duration::from_millis(lateness_ms);
        world.renew().await;
        assert_eq!(world.asked().contains(&("own", None)), asks_region);
        assert_eq!(world.is_fenced(), !asks_region);
    }
}

#[tokio::test(start_paused = true)]
async fn a_delegate_that_is_suspected_is_passed_over() {
    let world = World::new(&[(1, "eu", Status::Suspect), (2, "eu", Status::Alive)], &[("eu", 1)]);
    assert_eq!(world.fence.delegate(), Some(node(2)));
    world.view.send_replace(view(&[(1, "eu", Status::Dead), (2, "eu", Status::Suspect)]));
    assert_eq!(world.fence.delegate(), None, "this node is the first that is alive");
}

#[tokio::test(start_paused = true)]
async fn no_lease_lasts_longer_than_this_node_allows() {
    let world = World::new(&[(1, "eu", Status::Alive)], &[("eu", 1)]);
    world.script.leases.lock().insert(node(1), vec![lease("eu", 1, 3_600_000)]);
    world.renew().await;
    assert!(world.is_fenced() && world.fence.remaining_ms() <= FENCE_MS);
}

#[tokio::test(start_paused = true)]
async fn a_newly_discovered_region_ends_the_fence() {
    let world = World::new(&[], &[("eu", 1)]);
    *world.script.own.lock() = Some(at(1));
    world.renew().await;
    assert!(world.is_fenced());
    world.view.send_replace(view(&[(9, "ap", Status::Alive)]));
    world.fence.publish();
    assert!(!world.is_fenced(), "the head of ap is not known");
}

#[tokio::test(start_paused = true)]
async fn a_region_that_gives_less_is_trusted_for_less() {
    let world = World::new(&[(7, "us", Status::Alive)], &[("eu", 1), ("us", 1)]);
    *world.script.own.lock() = Some(at(1));
    world.script.heads.lock().insert(node(7), lease("us", 1, 2_000));
    world.renew().await;
    assert!(world.is_fenced() && world.fence.remaining_ms() <= 2_000);
}

#[tokio::test(start_paused = true)]
async fn only_regions_whose_leases_are_half_over_are_asked_again() {
    let world = World::new(&[(7, "us", Status::Alive)], &[("eu", 1), ("us", 1)]);
    *world.script.own.lock() = Some(at(1));
    world.script.heads.lock().insert(node(7), lease("us", 1, FENCE_MS / 3));
    world.renew().await;
    assert_eq!(world.asked(), [("own", None), ("head", Some(node(7)))]);
    world.renew().await;
    assert_eq!(world.asked(), [("head", Some(node(7)))], "eu has more than half of its time");
}

/// The nearest nodes may all be on the minority side of a partition.
#[tokio::test(start_paused = true)]
async fn a_region_is_not_given_up_because_the_same_three_do_not_answer() {
    let us = [10, 11, 12, 13, 14].map(|seed| (seed, "us", Status::Alive));
    let world = World::new(&us, &[("eu", 1), ("us", 1)]);
    *world.script.own.lock() = Some(at(1));
    world.script.heads.lock().insert(node(14), lease("us", 1, FENCE_MS));
    world.renew().await;
    assert!(!world.is_fenced());
    world.renew().await;
    assert!(world.is_fenced());
    let asked: Vec<_> = world.asked().into_iter().filter_map(|(_, node)| node).collect();
    assert_eq!(asked, [10, 11, 12, 13, 14].map(node));
}

/// This node has never met the partitioned region, and would otherwise count as fenced.
#[tokio::test(start_paused = true)]
async fn a_region_that_the_delegate_cannot_ask_is_named_to_a_node_that_does_not_know_it() {
    let delegate = World::new(&[(8, "us", Status::Dead)], &[("eu", 1), ("ap", 1)]);
    *delegate.script.own.lock() = Some(at(1));
    delegate.renew().await;
    let Reply::Leases(leases) = delegate.fence.answer() else { panic!("it answers with leases") };
    let names: Vec<_> = leases.iter().filter(|lease| lease.remaining_ms == 0).cloned().collect();
    assert_eq!(names, ["ap", "us"].map(|region| named(Region::new(region))));

    let fresh = World::new(&[(1, "eu", Status::Alive)], &[("eu", 1)]);
    fresh.script.leases.lock().insert(node(1), leases);
    fresh.renew().await;
    assert!(!fresh.is_fenced());
    let Reply::Leases(leases) = fresh.fence.answer() else { panic!("it answers with leases") };
    assert!(names.iter().all(|name| leases.contains(name)), "it names them, too: {leases:?}");
}

#[tokio::test(start_paused = true)]
async fn the_log_of_a_standalone_node_needs_no_lease_and_that_of_an_absent_region_does() {
    let world = World::new(&[], &[("eu", 1), ("local", 1)]);
    *world.script.own.lock() = Some(at(1));
    world.renew().await;
    assert!(world.is_fenced());
    world.apply(&[("eu", 1), ("local", 1), ("ap", 1)]);
    world.renew().await;
    world.fence.publish();
    assert!(!world.is_fenced());
}

/// Fast retries by every node would flood the region.
#[tokio::test(start_paused = true)]
async fn without_a_fence_only_the_delegate_hurries() {
    let world = World::new(&[(1, "eu", Status::Alive)], &[("eu", 1)]);
    assert_eq!(world.fence.pause(Pace::default()), Duration::from_millis(FENCE_MS) / RENEWALS);
    world.view.send_replace(view(&[]));
    assert_eq!(world.fence.pause(Pace::default()), Pace::default().of(Timer::LeaseRetry));
}

/// A node cannot know another region's head, so such a lease would be unsound.
#[tokio::test(start_paused = true)]
async fn a_node_speaks_for_its_own_region_only() {
    let world = World::new(&[(7, "us", Status::Alive)], &[("eu", 1), ("us", 1)]);
    *world.script.own.lock() = Some(at(1));
    world.script.heads.lock().insert(node(7), lease("eu", 1, FENCE_MS));
    world.renew().await;
    assert!(!world.is_fenced());
    assert_eq!(world.fence.0.parts.counters.unanswered.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_lease_counts_from_before_its_request() {
    let world = World::new(&[], &[("eu", 1)]);
    *world.script.own.lock() = Some(at(1));
    *world.script.delay.lock() = Duration::from_millis(400);
    world.renew().await;
    assert_eq!(world.fence.remaining_ms(), FENCE_MS - 400);
    sleep(Duration::from_millis(FENCE_MS - 401)).await;
    assert!(world.is_fenced());
    sleep(Duration::from_millis(1)).await;
    assert!(!world.is_fenced());
}

#[tokio::test(start_paused = true)]
async fn renewals_keep_the_fence_until_a_partition_and_restore_it_afterwards() {
    let (world, stop) = (World::new(&[], &[("eu", 1)]), CancellationToken::new());
    *world.script.own.lock() = Some(at(1));
    *world.script.delay.lock() = Duration::from_millis(50);
    let story = async {
        for _ in 0..6_000 {
            sleep(Duration::from_millis(100)).await;
            assert!(world.is_fenced(), "at {} ms", world.clock.up_ms());
        }
        let requests = world.asked().len() as u64;
        assert!(requests <= 600_000 / (FENCE_MS / 2) + 1, "{requests} requests in ten minutes");
        *world.script.own.lock() = None;
        sleep(Duration::from_millis(FENCE_MS)).await;
        assert!(!world.is_fenced());
        *world.script.own.lock() = Some(at(1));
        sleep(Pace::default().of(Timer::LeaseRetry) + Duration::from_millis(101)).await;
        assert!(world.is_fenced());
        stop.cancel();
    };
    tokio::join!(world.fence.clone().run(world.script.clone(), stop.clone()), story);
}
