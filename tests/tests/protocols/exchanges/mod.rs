//! Guarantee P18: what succeeds directly succeeds through the mesh, with the same bytes.
//!
//! Each [`case`] has two visitors. They go to one origin directly, and to its twin through nodes. The [`claims`] compare what the
//! visitors got, and what the origins had to do.
//!
//! | variable | meaning |
//! | --- | --- |
//! | `STARLING_SEEDS` | the cases to run, as `0..5000` or `17` |
//! | `STARLING_BINARY` | the binary to test |

mod case;
mod claims;
mod client;
mod connectors;
mod long;
mod origin;
mod resolver;
mod server;
mod wire;

use std::{collections::BTreeMap, env, io, net::Ipv4Addr, ops::Range, time::Duration};

use futures_util::{StreamExt, stream};
use starling_tests::{Mesh, Node, TEST_TIMEOUT, TestCa, free_port, long_mode};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use self::{
    case::{Case, Habit, LARGE_BYTES, Protocol, SHARD_BYTES},
    claims::Run,
    client::{Endpoint, visit},
    origin::{NEW_ADDRESS, Origin, Reach},
    resolver::{Resolver, TTL_S},
};

const CASES_PER_MESH: usize = 250;
/// Most of them wait most of the time.
const CASES_AT_ONCE: usize = 40;
/// More would share two cores so thinly that even a direct download could time out.
const LARGE_CASES_AT_ONCE: usize = 8;
const NAMES: [&str; 3] = ["lon-1", "lon-2", "ams-1"];
/// A resolver's fault lasts this long before the second visitor comes, so that no node has an answer within its TTL.
const BEYOND_TTL: Duration = Duration::from_secs(TTL_S as u64 + 5);
/// An idle node has done whatever it does unasked within this time.
const IDLE_TIME: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_succeeds_directly_succeeds_through_one_node() {
    explore(1, Reach::Address, if long_mode() { 0..9_500 } else { 0..120 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_succeeds_directly_succeeds_through_three_nodes() {
    explore(3, Reach::Address, if long_mode() { 9_500..10_000 } else { 9_500..9_580 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_succeeds_directly_succeeds_through_a_connector() {
    explore(1, Reach::Connector, if long_mode() { 0..1_000 } else { 0..30 }).await;
    if long_mode() {
        explore(3, Reach::Connector, 9_500..9_700).await;
    }
}

async fn explore(nodes: usize, reach: Reach, seeds: Range<u64>) {
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let seeds = env::var("STARLING_SEEDS").map_or(seeds, |text| match text.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&text)..number(&text) + 1,
    });
    // Large files take most of the time, and have their own paths mainly in a mesh.
    let cases = Vec::from_iter(seeds.map(|seed| Case::draw(seed, if nodes == 1 { 0.1 } else { 0.5 })));
    let mut failures = BTreeMap::<_, Vec<u64>>::new();
    // Each connector is a process.
    for batch in cases.chunks(if reach == Reach::Connector { CASES_AT_ONCE } else { CASES_PER_MESH }) {
        for (case, claim, evidence) in run_batch(batch, nodes, reach).await {
            let habit = format!("{:?}", case.habit).split(['(', ' ']).next().unwrap().to_owned();
            let seeds = failures.entry((claim, habit)).or_default();
            if seeds.len() < 3 {
                println!("NOT {claim}: {evidence}\n  {case:?}");
            }
            seeds.push(case.seed);
        }
    }
    println!("{} cases on {nodes} node(s)", cases.len());
    for ((claim, habit), seeds) in &failures {
        println!(
            "{} against \"{claim}\" with {habit}, such as {:?}",
            seeds.len(),
            &seeds[..seeds.len().min(6)]
        );
    }
    assert!(failures.is_empty(), "some claims are contradicted");
}

async fn run_batch(cases: &[Case], size: usize, reach: Reach) -> Vec<(Case, &'static str, String)> {
    let dir = tempfile::tempdir().unwrap();
    let resolver = &Resolver::start(dir.path()).await;
    let origins: Vec<_> = stream::iter(cases.to_vec()).then(Origin::start).collect().await;
    for origin in &origins {
        resolver.set(&origin.name(), Some(Ipv4Addr::LOCALHOST));
    }

    let ca = &TestCa::new();
    let files = ca.issue(dir.path(), "all", &["*.exchanges.test"]);
    let tls = ["--cert", files.cert.to_str().unwrap(), "--key", files.key.to_str().unwrap()];
    let https = || format!("--https=127.0.0.1:{}", free_port());
    let wrapper = Vec::from_iter(resolver.wrapper.iter().map(String::as_str));
    let services = String::from_iter(origins.iter().map(|origin| origin.toml(reach)));
    let (node, mesh);
    let nodes = if size == 1 {
        node = Node::builder().under(&wrapper).args(&[&https()]).args(&tls).toml(services).start().await;
        vec![&node]
    } else {
        let builder = Mesh::builder().under(&wrapper).toml(&services).patient();
        let builder =
            builder.toml(&format!("shard_bytes = {SHARD_BYTES}\n")).pop("eu", "lon", 2).pop("eu", "ams", 1);
        mesh = NAMES
            .iter()
            .fold(builder, |builder, name| builder.args_of(name, &[&https()]))
            .args(&tls)
            .start()
            .await;
        mesh.led("eu", 3).await;
        mesh.converged().await;
        NAMES.map(|name| mesh.node(name)).to_vec()
    };

    let nodes = &nodes;
    let _connectors = match reach {
        Reach::Address => Vec::new(),
        Reach::Connector => connectors::start(&origins, nodes, &wrapper).await,
    };
    let large_turns = &Semaphore::new(LARGE_CASES_AT_ONCE);
    let compare = async |origin: &Origin| {
        let case = &origin.site.case;
        let _turn = large_turns.acquire_many(LARGE_BYTES.contains(&case.bytes).into()).await.unwrap();
        let (direct, through) =
            tokio::join!(run_directly(origin, ca), run_through(origin, nodes, resolver, ca));
        let found = claims::contradicted(case, &direct, &through);
        let asked = origin.site.work().describe();
        Vec::from_iter(found.into_iter().map(|(claim, evidence)| (case.clone(), claim, evidence + &asked)))
    };
    stream::iter(&origins).map(compare).buffer_unordered(CASES_AT_ONCE).concat().await
}

async fn run_directly(of_nodes: &Origin, ca: &TestCa) -> Run {
    let mut case = of_nodes.site.case.clone();
    if case.habit.needs_resuming() {
        case.habit = Habit::Sound;
    }
    let protocol = if case.origin_speaks_http2 { Protocol::Http2 } else { Protocol::Http1 };
    let twin = Origin::start(case).await;
    run(&twin, [Endpoint { address: twin.address, protocol, ca }; 2], async {}).await
}

async fn run_through(origin: &Origin, nodes: &[&Node], resolver: &Resolver, ca: &TestCa) -> Run {
    let Case { seed, protocol, habit, .. } = origin.site.case;
    let endpoints = [0, 1].map(|visitor| {
        // A node that has never learned the address cannot do without the resolver.
        let offset = if habit == Habit::SilentResolver { 0 } else { visitor };
        let node = nodes[(seed as usize + offset) % nodes.len()];
        Endpoint {
            address: if protocol == Protocol::Http3 { node.https() } else { node.http() },
            protocol,
            ca,
        }
    });
    let between = async {
        if habit == Habit::FewThreads {
            sleep(IDLE_TIME).await;
        }
        if matches!(habit, Habit::SilentResolver | Habit::Moves) {
            resolver.set(&origin.name(), (habit == Habit::Moves).then_some(NEW_ADDRESS));
            sleep(BEYOND_TTL).await;
        }
        if habit == Habit::Moves {
            origin.leave_old_address();
        }
    };
    run(origin, endpoints, between).await
}

async fn run(origin: &Origin, endpoints: [Endpoint<'_>; 2], between: impl Future<Output = ()>) -> Run {
    let site = &*origin.site;
    let visit = async |visitor: usize| {
        let visited = timeout(TEST_TIMEOUT / 2, visit(site, endpoints[visitor], visitor)).await;
        visited.unwrap_or_else(|_| Err(io::Error::other("the exchange came to no end")))
    };
    let first = visit(0).await;
    let first_work = site.work().clone();
    between.await;
    let visits = vec![first, visit(1).await];
    Run { visits, first_work, work: site.work().clone() }
}
