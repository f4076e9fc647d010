//! Starts a testbed.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Read,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::Path,
    time::Instant,
};

use anyhow::{Context, bail, ensure};
use futures_util::future::{join_all, try_join_all};
use tokio_util::sync::CancellationToken;

use super::{Cluster, Node, Origin, Settings, State, Tell, down, keep::Keep, launch, log_end};
use crate::{net::Net, topology::Topology};

/// Ports between two nodes; the first three are used.
const PORTS_PER_NODE: usize = 10;

/// The origin, HTTP, admin and mesh ports inside namespaces.
const OWN_PORTS: [u16; 4] = [80, 80, 9000, 7000];

/// How many logs are shown when a start fails.
const LOGS_SHOWN: usize = 2;

impl Cluster {
    /// Starts the origin and all nodes, and waits until each is ready, sees all others, and each region has a
    /// leader. What was started is ended again when that fails.
    pub async fn up(settings: &Settings, tell: Tell<'_>) -> anyhow::Result<Self> {
        Self::up_unless(settings, tell, &CancellationToken::new()).await
    }

    /// Works like [`Cluster::up`]. Cancellation is an error and leaves nothing behind.
    pub async fn up_unless(
        settings: &Settings,
        tell: Tell<'_>,
        enough: &CancellationToken,
    ) -> anyhow::Result<Self> {
        Keep::check_vacant(&settings.dir)?;
        check_binary(&settings.node_binary)?;
        let topology = &settings.topology;
        ensure!(
            settings.netns || topology.anycast.is_none(),
            "{} has `anycast`, which needs a network of namespaces: up {0} --netns, as root",
            topology.name
        );
        let seats = if settings.netns { None } else { Some(seats_on_loopback(settings)?) };
        let keep = Keep::make(&settings.dir)?;
        let mut state = State {
            topology: settings.topology.clone(),
            node_binary: settings.node_binary.canonicalize().context("the node's binary")?,
            former_binary: settings.former_binary.as_deref().map(launch::node_binary_at).transpose()?,
            netns: settings.netns,
            faulty: settings.faulty,
            log_level: settings.log_level.clone(),
            token: None,
            origin: Origin { address: SocketAddr::from(([0, 0, 0, 0], 0)), namespace: None, process: None },
            nodes: Vec::new(),
            net: None,
        };
        // From here on `down` finds what was started, whatever happens to this process.
        keep.write(&state)?;
        let begun = begin(&keep, &mut state, seats, settings, tell, enough).await;
        let error = match begun {
            Ok(cluster) => return Ok(cluster),
            Err(error) => error,
        };
        let state = keep.read().unwrap_or(state);
        match down::remove(&keep, &state, &mut |_| ()).await {
            Ok(()) => Err(error.context("the testbed did not start and was cleaned up")),
            Err(left) => {
                Err(error.context(format!("the testbed did not start, and its clean-up failed: {left:#}")))
            }
        }
    }
}

async fn begin(
    keep: &Keep,
    state: &mut State,
    seats: Option<Seats>,
    settings: &Settings,
    tell: Tell<'_>,
    enough: &CancellationToken,
) -> anyhow::Result<Cluster> {
    let seats = match seats {
        Some(seats) => seats,
        None => {
            state.token = Some(token()?);
            // This must not be cancelled, because the network is recorded only afterwards.
            let net = Net::lay(&settings.topology, keep.dir()).await.context("the network")?;
            let seats = seats_in(&settings.topology, &net);
            let routers = net.state.anycast.as_ref().map(|anycast| anycast.birds.len());
            let routers = routers.map(|count| format!(" with {count} BGP routers")).unwrap_or_default();
            tell(&format!("a network of {} namespaces{routers} is up", net.state.namespaces.len()));
            state.net = Some(net.state);
            seats?
        }
    };
    (state.origin, state.nodes) = (seats.origin, seats.nodes);
    for node in &mut state.nodes {
        node.dir = keep.path("nodes").join(&node.name);
        let pop = state.topology.pops.iter().find(|pop| pop.name == node.pop);
        let binary = pop.and_then(|pop| pop.binary.as_deref());
        node.binary = binary.map(launch::node_binary_at).transpose().with_context(|| node.pop.clone())?;
    }
    keep.write(state)?;
    stopped(enough)?;
    if state.faulty {
        crate::faults::library(keep.dir()).context("cannot build the fault injection library")?;
    }
    super::create_cluster_key(&state.node_binary, keep.dir())?;
    for node in &state.nodes {
        launch::furnish(keep.dir(), state, node)
            .with_context(|| format!("cannot provision {}", node.name))?;
    }
    state.nodes.first().map_or(Ok(()), |node| launch::check_config(state, node))?;
    tell(&format!("the cluster key and {} tickets are created", state.nodes.len()));

    let cluster = Cluster::of(keep.clone(), state.clone());
    let run = run(&cluster, settings, tell);
    tokio::select! {
        biased;
        () = enough.cancelled() => bail!("interrupted"),
        ran = run => ran?,
    }
    Ok(cluster)
}

/// Starts the processes, and waits for them.
async fn run(cluster: &Cluster, settings: &Settings, tell: Tell<'_>) -> anyhow::Result<()> {
    let begun = Instant::now();
    cluster.origin(true).await?;
    let state = cluster.state();
    tell(&format!("the origin serves on http://{}", state.origin.address));
    let names: Vec<String> = state.nodes.into_iter().map(|node| node.name).collect();
    for name in &names {
        cluster.launch(name)?;
    }
    tell(&format!("{} nodes are started", names.len()));
    let ready = {
        let (mut count, tell) = (0, parking_lot::Mutex::new(&mut *tell));
        let counted = parking_lot::Mutex::new(&mut count);
        let one = async |name: &String| {
            cluster.ready(name, settings.ready_timeout).await?;
            let mut counted = counted.lock();
            **counted += 1;
            // A large mesh reports only some of the steps.
            if **counted == names.len() || **counted % (names.len() / 3).max(1) == 0 {
                (tell.lock())(&format!("{} of {} nodes are ready", **counted, names.len()));
            }
            anyhow::Ok(())
        };
        try_join_all(names.iter().map(one)).await
    };
    ready?;
    let left = settings.ready_timeout.saturating_sub(begun.elapsed());
    if let Err(error) = cluster.settled_or_told(&names, left, tell).await {
        bail!("{error:#}\n{}", logs(cluster).await);
    }
    tell("all nodes see each other, and each region has a leader");
    if let Some(anycast) = cluster.state().anycast() {
        cluster.announced(settings.ready_timeout.saturating_sub(begun.elapsed())).await?;
        let (prefixes, providers) = (anycast.prefixes.len(), anycast.providers.len());
        tell(&format!("{prefixes} prefixes are announced to {providers} providers"));
    }
    if let Some(node) = cluster.state().nodes.first() {
        cluster.first_request(node).await?;
        tell(&format!("the first request is served, by {}", node.name));
    }
    Ok(())
}

/// The log tails of some unhealthy nodes, read before the directory is removed.
async fn logs(cluster: &Cluster) -> String {
    let nodes = cluster.state().nodes;
    let seen = join_all(nodes.iter().map(|node| cluster.look(node))).await;
    let unwell = nodes.iter().zip(&seen).filter(|(_, seen)| !seen.as_ref().is_ok_and(|seen| seen.ready));
    let chosen: Vec<&Node> = unwell.map(|(node, _)| node).chain(&nodes).take(LOGS_SHOWN).collect();
    chosen.iter().map(|node| format!("  the log of {} ends:\n{}", node.name, log_end(&node.dir))).collect()
}

fn stopped(enough: &CancellationToken) -> anyhow::Result<()> {
    ensure!(!enough.is_cancelled(), "interrupted");
    Ok(())
}

fn check_binary(binary: &Path) -> anyhow::Result<()> {
    let what = "build it with `cargo build --release -p starling`, or name it with --node-binary";
    ensure!(binary.is_file(), "there is no node binary {}: {what}", binary.display());
    Ok(())
}

/// The addresses of the origin and the nodes.
struct Seats {
    origin: Origin,
    nodes: Vec<Node>,
}

/// Assigns loopback ports. Each is tested first, because a node reports a taken port only in its log.
fn seats_on_loopback(settings: &Settings) -> anyhow::Result<Seats> {
    let nodes = settings.topology.nodes().count();
    let last = usize::from(settings.first_port) + PORTS_PER_NODE * nodes + 2;
    ensure!(last <= 65_535, "{nodes} nodes need ports up to {last}: choose a lower --first-port");
    let address = |offset: usize| {
        let port = u16::try_from(usize::from(settings.first_port) + offset).unwrap_or(u16::MAX);
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    };
    let origin = Origin { address: address(0), namespace: None, process: None };
    let nodes: Vec<Node> = settings
        .topology
        .nodes()
        .enumerate()
        .map(|(number, (name, pop))| {
            let first = PORTS_PER_NODE * (number + 1);
            let ports = [address(first), address(first + 1), address(first + 2)];
            Node::new(&name, &pop.region, &pop.name, ports)
        })
        .collect();
    try_port(origin.address, false, "the origin")?;
    for node in &nodes {
        try_port(node.http, false, &node.name)?;
        try_port(node.admin, false, &node.name)?;
        try_port(node.mesh, true, &node.name)?;
    }
    Ok(Seats { origin, nodes })
}

/// Assigns the addresses of a namespace network.
fn seats_in(topology: &Topology, net: &Net) -> anyhow::Result<Seats> {
    let [origin_port, http, admin, mesh] = OWN_PORTS;
    let origin = Origin {
        address: SocketAddr::new(net.origin.address, origin_port),
        namespace: Some(net.origin.namespace.clone()),
        process: None,
    };
    let mut addresses: BTreeSet<IpAddr> = BTreeSet::from([net.origin.address]);
    let mut nodes = Vec::new();
    for (name, pop) in topology.nodes() {
        let place = net.places.get(&name).with_context(|| format!("the network has no place for {name}"))?;
        ensure!(addresses.insert(place.address), "{name} has the address of another: {}", place.address);
        let at = [http, admin, mesh].map(|port| SocketAddr::new(place.address, port));
        let namespace = Some(place.namespace.clone());
        nodes.push(Node { namespace, ..Node::new(&name, &pop.region, &pop.name, at) });
    }
    Ok(Seats { origin, nodes })
}

/// Whether an address is free, for TCP, and for UDP if that is wanted as well.
fn try_port(address: SocketAddr, is_udp_too: bool, of: &str) -> anyhow::Result<()> {
    let tried = TcpListener::bind(address).map(drop);
    let tried = tried.and_then(|()| if is_udp_too { UdpSocket::bind(address).map(drop) } else { Ok(()) });
    tried.with_context(|| {
        format!("port {} of {of} is not available: choose others with --first-port", address.port())
    })
}

/// A random bearer token.
fn token() -> anyhow::Result<String> {
    let mut bytes = [0; 16];
    let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    read.context("cannot read /dev/urandom")?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn settings(first_port: u16) -> Settings {
        Settings {
            topology: Topology::load("laptop").expect("it loads"),
            dir: "/nowhere".into(),
            node_binary: "/nowhere/starling".into(),
            former_binary: None,
            netns: false,
            faulty: false,
            first_port,
            log_level: "info".to_owned(),
            ready_timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn a_port_that_is_taken_is_named_with_the_flag_that_chooses_others() {
        // These ports are below the ephemeral range and apart from the default testbed's.
        let (first, taken) = (3_100..30_000)
            .step_by(100)
            .find_map(|first: u16| {
                seats_on_loopback(&settings(first)).ok()?;
                Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first + 21)).ok()?))
            })
            .expect("somewhere are free ports");
        let told = format!("{:#}", seats_on_loopback(&settings(first)).err().expect("one is taken"));
        assert!(told.contains(&format!("port {} of lon-2", first + 21)), "{told}");
        assert!(told.contains("--first-port"), "{told}");
        drop(taken);
        let told = format!("{:#}", seats_on_loopback(&settings(65_530)).err().expect("too high"));
        assert!(told.contains("--first-port"), "{told}");
    }

    #[tokio::test]
    async fn without_a_node_binary_nothing_is_begun() {
        let error = Cluster::up(&settings(3_000), &mut |_| ()).await.err().expect("there is none");
        assert!(format!("{error:#}").contains("--node-binary"), "{error:#}");
        assert!(!Path::new("/nowhere").exists());
    }

    #[test]
    fn tokens_are_long_and_differ() {
        let (one, other) = (token().expect("a token"), token().expect("a token"));
        assert_eq!(one.len(), 32);
        assert_ne!(one, other);
    }
}
