//! Adds uplinks, service addresses and BIRD to a network.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::Instant,
};

use anyhow::{Context, Result, bail, ensure};

use super::{Anycast, BIRD_TIMEOUT, Provider, STEP, bird, config, ipv6, last};
use crate::{
    cluster::Launch,
    net::{Router, create::forwards, ip, plan::Plan},
};

/// Both addresses, the protocol and both ports, as `fib_multipath_hash_fields` has them.
const FIVE_TUPLE: &str = "0x37";

/// The namespace and interface name at both ends of the uplink from a PoP to a provider.
pub fn veth(
    (pop, router): (usize, &Router),
    (number, provider): (usize, &Provider),
) -> [(String, String); 2] {
    [(router.namespace.clone(), format!("up{number}")), (provider.namespace.clone(), format!("pop{pop}"))]
}

/// The routers and nodes must exist already.
pub fn create(plan: &Plan, anycast: &Anycast, dir: &Path) -> Result<()> {
    let bird_dir = dir.join("bird");
    fs::create_dir_all(&bird_dir).with_context(|| format!("{}", bird_dir.display()))?;
    for router in &plan.routers {
        prepare_router(anycast, &router.namespace)?;
    }
    for (number, (name, router, place)) in plan.places.iter().enumerate() {
        let (Some(_), IpAddr::V4(address)) = (name, place.address) else { continue };
        let (near, veth, gateway) =
            (&plan.routers[*router].namespace, format!("node{number}"), plan.gateway(*router));
        // BIRD finds direct neighbours by an interface's peer address.
        ip::batch(Some(near), &format!("address add {gateway} peer {address}/32 dev {veth}\n"), &[])?;
        if anycast.has_ipv6() {
            ipv6::add_address(near, &veth, gateway, address)?;
            ipv6::add_address(&place.namespace, "uplink", address, gateway)?;
            ipv6::add_default_route(&place.namespace, address, gateway)?;
        }
        let vips: String = anycast.vips().iter().map(|vip| format!("address add {vip} dev lo\n")).collect();
        ip::batch(Some(&place.namespace), &vips, &[])?;
    }
    for provider in anycast.providers.iter().enumerate() {
        stand(anycast, provider.1)?;
        for router in plan.routers.iter().enumerate() {
            let [up, down] = veth(router, provider);
            join(anycast, (up, last(router.1.subnet, 254)), (down, provider.1.router()))?;
        }
    }
    for (number, one) in anycast.providers.iter().enumerate() {
        for (further, other) in anycast.providers.iter().enumerate().skip(number + 1) {
            let near = (one.namespace.clone(), format!("peer{further}"));
            let far = (other.namespace.clone(), format!("peer{number}"));
            join(anycast, (near, one.router()), (far, other.router()))?;
        }
    }
    let mut nodes: BTreeMap<usize, Vec<Ipv4Addr>> = BTreeMap::new();
    for (name, router, place) in &plan.places {
        if let (Some(_), IpAddr::V4(address)) = (name, place.address) {
            nodes.entry(*router).or_default().push(address);
        }
    }
    for (number, router) in plan.routers.iter().enumerate() {
        let nodes = nodes.get(&number).map_or(&[][..], Vec::as_slice);
        run(anycast, dir, &router.pop, &router.namespace, &config::pop(anycast, router, nodes))?;
    }
    for provider in &anycast.providers {
        let text = config::provider(anycast, provider, &plan.routers);
        run(anycast, dir, &provider.name, &provider.namespace, &text)?;
    }
    anycast.birds.values().try_for_each(|socket| answers(socket))
}

/// Lets a router forward the families of the service prefixes, and choose among equal routes by addresses and ports alone.
fn prepare_router(anycast: &Anycast, namespace: &str) -> Result<()> {
    let mut families = vec!["ipv4"];
    if anycast.has_ipv6() {
        ip::set(namespace, "ipv6/conf/all/forwarding", "1")?;
        ipv6::enable(namespace, "lo")?;
        families.push("ipv6");
    }
    // Policy 1 would reuse the random hash of the sending socket, which a veth keeps and a retransmission changes.
    for family in families {
        ip::set(namespace, &format!("{family}/fib_multipath_hash_fields"), FIVE_TUPLE)?;
        ip::set(namespace, &format!("{family}/fib_multipath_hash_policy"), "3")?;
    }
    Ok(())
}

/// Creates the namespaces of a provider's router and clients.
fn stand(anycast: &Anycast, provider: &Provider) -> Result<()> {
    let Provider { namespace, clients, .. } = provider;
    for namespace in [namespace, clients] {
        ip::run(&["netns", "add", namespace])?;
        forwards(namespace)?;
        ip::run(&["-n", namespace, "link", "set", "lo", "up"])?;
    }
    prepare_router(anycast, namespace)?;
    ip::run(&["-n", namespace, "address", "add", &format!("{}/32", provider.router()), "dev", "lo"])?;
    let (here, there) = ((namespace.clone(), "clients".to_owned()), (clients.clone(), "uplink".to_owned()));
    join(anycast, (here, provider.router()), (there, provider.client()))?;
    for vip in anycast.vip_of_each_family() {
        ip::run(&["-n", namespace, "route", "add", "blackhole", &provider.crowd_of(vip).to_string()])?;
    }
    if anycast.has_ipv6() {
        ipv6::enable(clients, "lo")?;
        ipv6::add_default_route(clients, provider.client(), provider.router())?;
    }
    let via = provider.router().to_string();
    ip::run(&["-n", clients, "route", "add", "default", "via", &via, "dev", "uplink"]).map(drop)
}

/// One end of a veth pair: namespace, interface name and address.
type End = ((String, String), Ipv4Addr);

fn join(anycast: &Anycast, one: End, other: End) -> Result<()> {
    let (near, far) = (&one.0, &other.0);
    ip::run(&[
        "-n", &near.0, "link", "add", &near.1, "type", "veth", "peer", "name", &far.1, "netns", &far.0,
    ])?;
    for (((namespace, veth), own), peer) in [(&one, other.1), (&other, one.1)] {
        let commands = format!("address add {own} peer {peer}/32 dev {veth}\nlink set {veth} up\n");
        ip::batch(Some(namespace), &commands, &[])?;
        if anycast.has_ipv6() {
            ipv6::add_address(namespace, veth, *own, peer)?;
        }
    }
    Ok(())
}

/// Starts BIRD. Removing the network kills it.
fn run(anycast: &Anycast, dir: &Path, name: &str, namespace: &str, text: &str) -> Result<()> {
    let (socket, file) = (&anycast.birds[name], dir.join("bird").join(format!("{name}.conf")));
    // A longer path cannot be bound: see unix(7).
    ensure!(socket.as_os_str().len() < 108, "{} is too long for a socket's name", socket.display());
    fs::write(&file, text).with_context(|| format!("{}", file.display()))?;
    let launch = Launch {
        testbed: dir,
        namespace: Some(namespace),
        binary: "bird".into(),
        arguments: ["-f".into(), "-c".into(), file.into(), "-s".into(), socket.into()].into(),
        environment: BTreeMap::new(),
        dir: dir.join("bird"),
        log: dir.join("bird").join(format!("{name}.log")),
    };
    launch.start().with_context(|| format!("BIRD of {name}")).map(drop)
}

/// Waits until BIRD has loaded its configuration.
fn answers(socket: &Path) -> Result<()> {
    let began = Instant::now();
    loop {
        match bird::ask(socket, "show status") {
            Ok(_) => return Ok(()),
            Err(error) if began.elapsed() > BIRD_TIMEOUT => {
                let log = fs::read_to_string(socket.with_extension("log")).unwrap_or_default();
                bail!("{error:#}; its log: {}", log.trim());
            }
            Err(_) => std::thread::sleep(STEP),
        }
    }
}
