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

use super::{Cluster, Node, Origin, Progress, Settings, State, down, launch, log_end, state_dir::StateDir};
use crate::{net::Net, topology::Topology};

/// Ports between two nodes; the first three are used.
const PORTS_PER_NODE: usize = 10;

/// The origin, HTTP, admin and mesh ports inside namespaces.
const OWN_PORTS: [u16; 4] = [80, 80, 9000, 7000];

/// How many logs are shown when a start fails.
const LOGS_SHOWN: usize = 2;

impl Cluster {
    /// Starts the origin and all nodes. Waits until each is ready and sees all others, and each region has a leader. A
    /// failure stops everything that was started.
    pub async fn up(settings: &Settings, tell: Progress<'_>) -> anyhow::Result<Self> {
        Self::up_unless(settings, tell, &CancellationToken::new()).await
    }

    /// Works like [`Cluster::up`]. Cancellation is an error and leaves nothing behind.
    pub async fn up_unless(
        settings: &Settings,
        tell: Progress<'_>,
        cancel: &CancellationToken,
    ) -> anyhow::Result<Self> {
        StateDir::check_vacant(&settings.dir)?;
        check_binary(&settings.node_binary)?;
        let topology = &settings.topology;
        ensure!(
            settings.netns || topology.anycast.is_none(),
            "{} has `anycast`, which needs a network of namespaces: up {0} --netns, as root",
            topology.name
        );
        ensure!(
            settings.netns || !topology.joined,
            "{} needs a network of namespaces: up {0} --netns, as root",
            topology.name
        );
        let addresses = if settings.netns { None } else { Some(addresses_on_loopback(settings)?) };
        let state_dir = StateDir::make(&settings.dir)?;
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
        state_dir.write(&state)?;
        let begun = begin(&state_dir, &mut state, addresses, settings, tell, cancel).await;
        let error = match begun {
            Ok(cluster) => return Ok(cluster),
            Err(error) => error,
        };
        let state = state_dir.read().unwrap_or(state);
        match down::remove(&state_dir, &state, &mut |_| ()).await {
            Ok(()) => Err(error.context("the testbed did not start and was cleaned up")),
            Err(left) => {
                Err(error.context(format!("the testbed did not start, and its clean-up failed: {left:#}")))
            }
        }
    }
}

async fn begin(
    state_dir: &StateDir,
    state: &mut State,
    addresses: Option<Addresses>,
    settings: &Settings,
    tell: Progress<'_>,
    cancel: &CancellationToken,
) -> anyhow::Result<Cluster> {
    let addresses = match addresses {
        Some(addresses) => addresses,
        None => {
            state.token = Some(token()?);
            // This must not be cancelled, because the network is recorded only afterwards.
            let net = Net::create(&settings.topology, state_dir.dir()).await.context("the network")?;
            let addresses = addresses_in(&settings.topology, &net);
            let routers = net.state.anycast.as_ref().map(|anycast| anycast.birds.len());
            let routers = routers.map(|count| format!(" with {count} BGP routers")).unwrap_or_default();
            tell(&format!("a network of {} namespaces{routers} is up", net.state.namespaces.len()));
            state.net = Some(net.state);
            addresses?
        }
    };
    (state.origin, state.nodes) = (addresses.origin, addresses.nodes);
    for node in &mut state.nodes {
        node.dir = state_dir.path("nodes").join(&node.name);
        let pop = state.topology.pops.iter().find(|pop| pop.name == node.pop);
        let binary = pop.and_then(|pop| pop.binary.as_deref());
        node.binary = binary.map(launch::node_binary_at).transpose().with_context(|| node.pop.clone())?;
    }
    state_dir.write(state)?;
    stopped(cancel)?;
    if state.faulty {
        crate::faults::library(state_dir.dir()).context("cannot build the fault injection library")?;
    }
    super::create_cluster_key(&state.node_binary, state_dir.dir())?;
    for node in &state.nodes {
        launch::provision(state_dir.dir(), state, node)
            .with_context(|| format!("cannot provision {}", node.name))?;
    }
    state.nodes.first().map_or(Ok(()), |node| launch::check_config(state, node))?;
    if !state.topology.joined {
        tell(&format!("the cluster key and {} tickets are created", state.nodes.len()));
    }

    let cluster = Cluster::of(state_dir.clone(), state.clone());
    let run = run(&cluster, settings, tell);
    tokio::select! {
        biased;
        () = cancel.cancelled() => bail!("interrupted"),
        ran = run => ran?,
    }
    Ok(cluster)
}

/// Starts the processes, and waits for them.
async fn run(cluster: &Cluster, settings: &Settings, tell: Progress<'_>) -> anyhow::Result<()> {
    let begun = Instant::now();
    cluster.origin(true).await?;
    let state = cluster.state();
    tell(&format!("the origin serves on http://{}", state.origin.address));
    let names: Vec<String> = state.members().into_iter().map(|node| node.name).collect();
    match state.topology.joined {
        true => cluster.found().await?,
        false => names.iter().try_for_each(|name| cluster.launch(name))?,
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
    if let Err(error) = cluster.settled_with_progress(&names, left, tell).await {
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
    let nodes = cluster.state().members();
    let seen = join_all(nodes.iter().map(|node| cluster.look(node))).await;
    let unhealthy = nodes.iter().zip(&seen).filter(|(_, seen)| !seen.as_ref().is_ok_and(|seen| seen.ready));
    let chosen: Vec<&Node> = unhealthy.map(|(node, _)| node).chain(&nodes).take(LOGS_SHOWN).collect();
    chosen.iter().map(|node| format!("  the log of {} ends:\n{}", node.name, log_end(&node.dir))).collect()
}

fn stopped(cancel: &CancellationToken) -> anyhow::Result<()> {
    ensure!(!cancel.is_cancelled(), "interrupted");
    Ok(())
}

fn check_binary(binary: &Path) -> anyhow::Result<()> {
    let what = "build it with `cargo build --release -p starling`, or name it with --node-binary";
    ensure!(binary.is_file(), "there is no node binary {}: {what}", binary.display());
    Ok(())
}

/// The addresses of the origin and the nodes.
struct Addresses {
    origin: Origin,
    nodes: Vec<Node>,
}

/// Assigns loopback ports. Each is tested first, because a node reports a taken port only in its log.
fn addresses_on_loopback(settings: &Settings) -> anyhow::Result<Addresses> {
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
    Ok(Addresses { origin, nodes })
}

/// Assigns the addresses of a namespace network.
fn addresses_in(topology: &Topology, net: &Net) -> anyhow::Result<Addresses> {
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
    Ok(Addresses { origin, nodes })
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
                addresses_on_loopback(&settings(first)).ok()?;
                Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first + 21)).ok()?))
            })
            .expect("somewhere are free ports");
        let told = format!("{:#}", addresses_on_loopback(&settings(first)).err().expect("one is taken"));
        assert!(told.contains(&format!("port {} of lon-2", first + 21)), "{told}");
        assert!(told.contains("--first-port"), "{told}");
        drop(taken);
        let told = format!("{:#}", addresses_on_loopback(&settings(65_530)).err().expect("too high"));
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
