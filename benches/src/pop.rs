//! A PoP of real nodes, or of nginx, on loopback.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use starling_testbed::cluster::start_mesh;

use crate::{
    client,
    servers::{Kind, Server, Setup, free_addr},
};

/// Starts nodes, on one core or on both, and waits until all know each other and their region takes purges.
pub fn start(kind: Kind, setup: &Setup, size: usize, on_both_cores: bool) -> Result<Vec<Server>> {
    let mut setup = setup.clone();
    let (_, nodes) = start_mesh(vec![("eu", "lon"); size], |node, peers| {
        let flags = node.flags(peers);
        let server = Server::start_with(kind, &setup, &flags.iter().map(String::as_str).collect::<Vec<_>>());
        if on_both_cores {
            std::mem::swap(&mut setup.cores.server, &mut setup.cores.generator);
        }
        server
    })?;
    let until = Instant::now() + Duration::from_secs(180);
    let all = (size * size) as f64;
    while metric(&nodes, "starling_region_members")? < all {
        ensure!(Instant::now() < until, "{size} nodes did not join their region's group");
        thread::sleep(Duration::from_secs(1));
    }
    // Rings and leases follow within some heartbeats.
    thread::sleep(Duration::from_secs(5));
    Ok(nodes)
}

/// Starts servers that each route by a consistent hash, and each have one of the caches.
pub fn start_nginx(kind: Kind, setup: &Setup, size: usize) -> Result<Vec<Server>> {
    let mut setup = Setup { caches: (0..size).map(|_| free_addr()).collect::<Result<_>>()?, ..setup.clone() };
    let start = |_| {
        setup.caches.rotate_left(1);
        Server::start(kind, &setup)
    };
    (0..size).map(start).collect()
}

/// Sums the series with this name prefix over all nodes.
pub fn metric(nodes: &[Server], name: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in nodes {
        let text = String::from_utf8(client::get(node.listener("admin")?, "/metrics")?.body)?;
        let series = text.lines().filter(|line| line.starts_with(name));
        sum += series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>();
    }
    Ok(sum)
}
