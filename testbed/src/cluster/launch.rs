//! The command lines and files of the nodes and the origin.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, ensure};

use super::{Node, State, admin_token_config, mesh::run, process::Launch};
use crate::{net::anycast::Anycast, topology::merge};

const LOG_LINES: usize = 12;

/// The fault injection library in the testbed's directory.
pub const LIBRARY: &str = "faulty.so";

pub fn node<'a>(testbed: &'a Path, state: &'a State, node: &'a Node) -> Launch<'a> {
    let regions = state.topology.regions();
    let count = regions.iter().find(|(name, _)| *name == node.region).map_or(1, |(_, nodes)| *nodes);
    let mut arguments: Vec<OsString> =
        ["node", "--config", "node.toml", "--data", "data"].map(OsString::from).into();
    let mut named = vec![
        ("--name", node.name.clone()),
        ("--http", http(state, node)),
        ("--admin", node.admin.to_string()),
        ("--log-level", state.log_level.clone()),
    ];
    if !state.topology.joined {
        let peers = if node.is_first { Vec::new() } else { peers(&state.nodes, &node.name) };
        arguments.extend(node.mesh_flags(&peers).into_iter().map(OsString::from));
        named.extend([
            ("--cluster-key-pub", "../../cluster.pub".to_owned()),
            ("--ticket", "ticket".to_owned()),
        ]);
        named.extend((!node.is_first).then(|| ("--region-expect", region_expect(count).to_string())));
    }
    for (flag, value) in named {
        arguments.extend([flag.into(), value.into()]);
    }
    let mut environment = BTreeMap::new();
    if state.faulty {
        environment.insert("LD_PRELOAD", testbed.join(LIBRARY).into_os_string());
        environment.insert("STARLING_FAULT", node.dir.join("fault").into_os_string());
    }
    Launch {
        testbed,
        namespace: node.namespace.as_deref(),
        binary: binary_of(state, node).to_owned(),
        arguments,
        environment,
        dir: node.dir.clone(),
        log: node.log(),
    }
}

/// With less than a majority, two parts of a region could each form a group before they meet.
fn region_expect(nodes: usize) -> usize {
    nodes.min(3).max(nodes / 2 + 1)
}

/// The node's own address and the anycast addresses.
fn http(state: &State, node: &Node) -> String {
    let vips = state.anycast().map(Anycast::vips).unwrap_or_default();
    let all = vips.into_iter().map(|vip| SocketAddr::from((vip, node.http.port())));
    std::iter::once(node.http).chain(all).map(|at| at.to_string()).collect::<Vec<_>>().join(",")
}

pub fn origin<'a>(testbed: &'a Path, state: &'a State) -> anyhow::Result<Launch<'a>> {
    let dir = testbed.join("origin");
    fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    Ok(Launch {
        testbed,
        namespace: state.origin.namespace.as_deref(),
        binary: testbed_binary()?,
        // The file preserves content versions across a restart.
        arguments: [
            "origin".into(),
            "--listen".into(),
            state.origin.address.to_string().into(),
            "--versions".into(),
            dir.join("editions").into(),
        ]
        .into(),
        environment: BTreeMap::new(),
        log: dir.join("node.log"),
        dir,
    })
}

/// The binary `starling-testbed`: this one, or the one beside the test that runs.
pub fn testbed_binary() -> anyhow::Result<PathBuf> {
    built_binary("starling-testbed")
}

/// The binary with this name in the profile's folder of the running program or test.
pub fn built_binary(name: &str) -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe().context("cannot tell which binary this is")?;
    // The kernel adds this suffix if the binary was replaced while it runs.
    let own = PathBuf::from(own.to_string_lossy().trim_end_matches(" (deleted)"));
    // A test is built into target/PROFILE/build/CRATE/HASH/out.
    let beside = own.ancestors().skip(1).take(5).map(|dir| dir.join(name)).find(|path| path.is_file());
    if own.file_name().is_some_and(|own| own == name) {
        return Ok(own);
    }
    beside.with_context(|| format!("there is no {name} beside {}: build it", own.display()))
}

/// The binary `starling`: the one that is named, or that beside `starling-testbed`.
pub fn node_binary(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    match named {
        Some(file) => Ok(file.to_owned()),
        None => Ok(testbed_binary()?.with_file_name("starling")),
    }
}

/// Makes the path absolute, because nodes start in another directory.
pub fn node_binary_at(file: &Path) -> anyhow::Result<PathBuf> {
    ensure!(file.is_file(), "there is no node binary {}", file.display());
    file.canonicalize().with_context(|| file.display().to_string())
}

pub fn binary_of<'a>(state: &'a State, node: &'a Node) -> &'a Path {
    node.binary.as_deref().unwrap_or(&state.node_binary)
}

/// A node's seed peers: the next node, and one from another PoP if possible. The mesh stays connected if one node dies.
fn peers(nodes: &[Node], name: &str) -> Vec<SocketAddr> {
    let Some(own) = nodes.iter().position(|node| node.name == name) else { return Vec::new() };
    let others: Vec<&Node> = nodes.iter().cycle().skip(own + 1).take(nodes.len() - 1).collect();
    let Some(first) = others.first() else { return Vec::new() };
    let elsewhere = others.iter().find(|node| node.pop != nodes[own].pop && node.name != first.name);
    let second = elsewhere.or(others.get(1));
    [Some(first), second].into_iter().flatten().map(|node| node.mesh).collect()
}

/// Writes a node's configuration, and its ticket unless it gets one by joining.
pub fn provision(testbed: &Path, state: &State, node: &Node) -> anyhow::Result<()> {
    fs::create_dir_all(&node.dir).with_context(|| format!("cannot make {}", node.dir.display()))?;
    write_config(testbed, state, node, &toml::Table::new())?;
    if state.topology.joined {
        return Ok(());
    }
    node.admission().issue(binary_of(state, node), testbed, &node.dir.join("data"), &node.dir.join("ticket"))
}

/// Writes a node's configuration: that of the topology, with these changes.
pub fn write_config(testbed: &Path, state: &State, node: &Node, changes: &toml::Table) -> anyhow::Result<()> {
    let own = match (state.anycast(), node.http.ip()) {
        (Some(anycast), IpAddr::V4(address)) => Some(anycast.node(address)),
        _ => None,
    };
    let mut topology = state.topology.clone();
    if let Some(anycast) = state.anycast() {
        super::anycast::add_defaults(&mut topology, testbed, anycast, node)?;
    }
    merge(&mut topology.node, changes.clone());
    let mut config = topology.node_config(&format!("http://{}", state.origin.address), own)?;
    if let Some(token) = &state.token {
        config.push_str(&admin_token_config("testbed", token));
    }
    let file = node.dir.join("node.toml");
    fs::write(&file, config).with_context(|| format!("cannot write {}", file.display()))
}

/// Runs `starling config check` on a node's configuration.
pub fn check_config(state: &State, node: &Node) -> anyhow::Result<()> {
    let file = node.dir.join("node.toml");
    let checked =
        run(Command::new(binary_of(state, node)).args(["config", "check"]).arg(file).current_dir(&node.dir));
    checked
        .with_context(|| format!("`node` of topology {} is not a valid configuration", state.topology.name))
}

/// The last lines of a log.
pub fn log_end(dir: &Path) -> String {
    let text = fs::read(dir.join("node.log")).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].iter().map(|line| format!("    {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::tests::state, *};

    #[test]
    fn every_node_gets_two_seeds_and_all_discover_each_other() {
        for name in ["laptop", "three-regions", "thirty-nodes"] {
            let state = state(name);
            let mut heard = std::collections::BTreeSet::new();
            let mut new = vec![state.nodes[0].mesh];
            while let Some(address) = new.pop() {
                if heard.insert(address) {
                    let node =
                        state.nodes.iter().find(|node| node.mesh == address).expect("a node's address");
                    new.extend(peers(&state.nodes, &node.name));
                }
            }
            assert_eq!(heard.len(), state.nodes.len(), "{name}");
            let pops = state.topology.pops.len();
            for node in &state.nodes {
                let told = peers(&state.nodes, &node.name);
                assert_eq!(told.len(), 2);
                assert_ne!(told[0], told[1]);
                assert!(!told.contains(&node.mesh), "{} is told of itself", node.name);
                let elsewhere =
                    |peer| state.nodes.iter().any(|other| other.mesh == peer && other.pop != node.pop);
                assert!(
                    pops == 1 || told.into_iter().any(elsewhere),
                    "{} hears of its own PoP only",
                    node.name
                );
            }
        }
        let mut one = state("laptop");
        one.nodes.truncate(1);
        assert_eq!(peers(&one.nodes, "lon-1"), []);
    }

    #[test]
    fn a_large_region_forms_its_group_with_a_majority() {
        let state = state("thirty-nodes");
        let launch = node(Path::new("/nowhere"), &state, &state.nodes[0]);
        let at =
            launch.arguments.iter().position(|argument| argument == "--region-expect").expect("it is said");
        assert_eq!(launch.arguments[at + 1], "6");
        assert_eq!([1, 2, 3, 5, 25].map(region_expect), [1, 2, 3, 3, 13]);
    }
}
