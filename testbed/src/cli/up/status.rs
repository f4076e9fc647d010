//! `starling-testbed status`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use serde::Serialize;

use crate::cluster::{Cluster, Node, NodeView, ProcessState, State};

/// Show the state of every node.
#[derive(clap::Args)]
pub struct Status {
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Wait this long for all running nodes to settle, and exit with code 3 if they do not
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u64>,
}

#[derive(Serialize)]
struct Overview {
    topology: String,
    dir: String,
    netns: bool,
    origin: OriginLine,
    nodes: Vec<Line>,
}

#[derive(Serialize)]
struct OriginLine {
    address: String,
    pid: Option<i32>,
    process: &'static str,
}

#[derive(Serialize)]
struct Line {
    node: String,
    pop: String,
    region: String,
    pid: Option<i32>,
    /// `running`, `paused` or `dead`.
    process: &'static str,
    ready: Option<bool>,
    role: Option<String>,
    leader: Option<String>,
    /// The entries by which the node trails the most advanced node, by region.
    behind: Option<BTreeMap<String, String>>,
    caught_up: Option<bool>,
    fence_valid: Option<bool>,
    requests: Option<u64>,
    hit_ratio: Option<f64>,
    /// The reason why the node did not answer.
    silent: Option<String>,
    http: String,
    admin: String,
}

impl Status {
    pub async fn run(self, dir: &Path) -> anyhow::Result<u8> {
        let cluster = Cluster::attach(dir)?;
        let mut code = 0;
        if let Some(seconds) = self.wait
            && let Err(error) = cluster.settled(&cluster.running(), Duration::from_secs(seconds)).await
        {
            eprintln!("{error:#}");
            code = 3;
        }
        let mut state = cluster.state();
        state.nodes = state.in_use();
        let seen = cluster.look_at(&state.nodes).await;
        let overview = overview(&state, cluster.dir(), &seen);
        if self.json {
            say!("{}", serde_json::to_string_pretty(&overview)?);
        } else {
            say!("{}", table(&overview));
        }
        Ok(code)
    }
}

fn overview(state: &State, dir: &Path, seen: &[anyhow::Result<NodeView>]) -> Overview {
    let greatest = greatest(seen);
    let lines = state.nodes.iter().zip(seen).map(|(node, seen)| line(node, seen, &greatest));
    Overview {
        topology: state.topology.name.clone(),
        dir: dir.display().to_string(),
        netns: state.netns,
        origin: OriginLine {
            address: state.origin.address.to_string(),
            pid: state.origin.process.map(|process| process.pid),
            process: word(state.origin.process.map_or(ProcessState::Gone, |process| process.process_state())),
        },
        nodes: lines.collect(),
    }
}

fn line(node: &Node, seen: &anyhow::Result<NodeView>, greatest: &BTreeMap<String, (String, u64)>) -> Line {
    let process_state = node.process_state();
    let said = seen.as_ref().ok();
    let status = said.map(|seen| &seen.status);
    let group = status.and_then(|status| status.group.as_ref());
    let traffic = status.map(|status| status.cache);
    Line {
        node: node.name.clone(),
        pop: node.pop.clone(),
        region: node.region.clone(),
        pid: node.process.filter(|_| process_state != ProcessState::Gone).map(|process| process.pid),
        process: word(process_state),
        ready: said.map(|seen| seen.ready),
        role: group.map(|group| group.role.clone()),
        leader: group.and_then(|group| group.leader.clone()),
        behind: status.map(|status| behind(&status.versions, greatest)),
        caught_up: status.map(|status| status.caught_up),
        fence_valid: status.map(|status| status.fence_valid),
        requests: traffic.map(|traffic| traffic.requests),
        hit_ratio: traffic
            .filter(|traffic| traffic.requests > 0)
            .map(|traffic| (traffic.hits + traffic.stale) as f64 / traffic.requests as f64),
        silent: seen
            .as_ref()
            .err()
            .filter(|_| process_state != ProcessState::Gone)
            .map(|error| format!("{error:#}")),
        http: node.http.to_string(),
        admin: node.admin.to_string(),
    }
}

fn word(process_state: ProcessState) -> &'static str {
    match process_state {
        ProcessState::Running => "running",
        ProcessState::Paused => "paused",
        ProcessState::Gone => "dead",
    }
}

/// The highest version of each region's log that any node reports.
fn greatest(seen: &[anyhow::Result<NodeView>]) -> BTreeMap<String, (String, u64)> {
    let mut greatest: BTreeMap<String, (String, u64)> = BTreeMap::new();
    for (region, version) in seen.iter().flatten().flat_map(|seen| &seen.status.versions) {
        let Some(version) = parsed(version) else { continue };
        let held = greatest.entry(region.clone()).or_default();
        *held = version.max(held.clone());
    }
    greatest
}

/// The lag in each region in which the node is behind.
fn behind(
    own: &BTreeMap<String, String>,
    greatest: &BTreeMap<String, (String, u64)>,
) -> BTreeMap<String, String> {
    let short = |(region, (epoch, index)): (&String, &(String, u64))| {
        let lacks = match own.get(region).and_then(|own| parsed(own)) {
            None => Some("all".to_owned()),
            Some((own, _)) if own != *epoch => Some("an epoch".to_owned()),
            Some((_, own)) if own < *index => Some((index - own).to_string()),
            Some(_) => None,
        };
        lacks.map(|lacks| (region.clone(), lacks))
    };
    greatest.iter().filter_map(short).collect()
}

/// Parses `EPOCH/INDEX`. Epochs have a fixed width, so they compare as text.
fn parsed(version: &str) -> Option<(String, u64)> {
    let (epoch, index) = version.split_once('/')?;
    Some((epoch.to_owned(), index.parse().ok()?))
}

fn table(overview: &Overview) -> String {
    let head = [
        "node", "pop", "region", "pid", "process", "ready", "role", "leader", "logs", "fence", "requests",
        "hits",
    ];
    let mut rows: Vec<Vec<String>> = vec![head.map(str::to_owned).to_vec()];
    for line in &overview.nodes {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let yes_no = |is: bool, no: &str| if is { "yes".to_owned() } else { no.to_owned() };
        let logs = line.behind.as_ref().map(|behind| {
            let short: Vec<String> = behind.iter().map(|(region, by)| format!("{region} -{by}")).collect();
            if short.is_empty() { "current".to_owned() } else { short.join(",") }
        });
        rows.push(vec![
            line.node.clone(),
            line.pop.clone(),
            line.region.clone(),
            or_dash(line.pid.map(|pid| pid.to_string())),
            line.process.to_owned(),
            or_dash(line.ready.map(|ready| yes_no(ready, "no"))),
            or_dash(line.role.clone()),
            or_dash(line.leader.clone()),
            or_dash(logs),
            or_dash(line.fence_valid.map(|valid| yes_no(valid, "unfenced"))),
            or_dash(line.requests.map(|requests| requests.to_string())),
            or_dash(line.hit_ratio.map(|ratio| format!("{:.1} %", ratio * 100.0))),
        ]);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let written = |row: &Vec<String>| {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    let mut lines: Vec<String> = rows.iter().map(written).collect();
    let origin = &overview.origin;
    lines.push(format!("origin http://{} {}; all in {}", origin.address, origin.process, overview.dir));
    let pops: BTreeSet<&str> = overview.nodes.iter().map(|line| line.pop.as_str()).collect();
    let running = overview.nodes.iter().filter(|line| line.process == "running").count();
    lines.insert(
        0,
        format!(
            "{}: {running} of {} nodes run; PoPs: {}",
            overview.topology,
            overview.nodes.len(),
            pops.into_iter().collect::<Vec<_>>().join(", ")
        ),
    );
    lines.extend(
        overview
            .nodes
            .iter()
            .filter_map(|line| Some(format!("{} is silent: {}", line.node, line.silent.as_ref()?))),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(all: &[(&str, &str)]) -> BTreeMap<String, String> {
        all.iter().map(|(region, version)| ((*region).to_owned(), (*version).to_owned())).collect()
    }

    #[test]
    fn a_lagging_node_is_shown_with_its_lag() {
        let greatest = BTreeMap::from([
            ("eu".to_owned(), ("0b".to_owned(), 7)),
            ("us".to_owned(), ("0a".to_owned(), 3)),
        ]);
        assert_eq!(behind(&versions(&[("eu", "0b/7"), ("us", "0a/3")]), &greatest), BTreeMap::new());
        assert_eq!(behind(&versions(&[("eu", "0b/5"), ("us", "0a/3")]), &greatest), versions(&[("eu", "2")]));
        assert_eq!(
            behind(&versions(&[("eu", "0a/9")]), &greatest),
            versions(&[("eu", "an epoch"), ("us", "all")])
        );
    }

    #[test]
    fn a_table_has_a_line_for_each_node_including_silent_ones() {
        let line = |node: &str, process: &'static str, ready: Option<bool>| Line {
            node: node.to_owned(),
            pop: "lon".to_owned(),
            region: "eu".to_owned(),
            pid: Some(12),
            process,
            ready,
            role: ready.map(|_| "leader".to_owned()),
            leader: None,
            behind: ready.map(|_| versions(&[("us", "2")])),
            caught_up: ready,
            fence_valid: ready,
            requests: ready.map(|_| 4),
            hit_ratio: ready.map(|_| 0.25),
            silent: (process == "paused").then(|| "no answer".to_owned()),
            http: String::new(),
            admin: String::new(),
        };
        let overview = Overview {
            topology: "laptop".to_owned(),
            dir: "/d".to_owned(),
            netns: false,
            origin: OriginLine { address: "127.0.0.1:1".to_owned(), pid: None, process: "dead" },
            nodes: vec![line("lon-1", "running", Some(true)), line("lon-2", "paused", None)],
        };
        let table = table(&overview);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines.len(), 6, "{table}");
        assert!(lines[0].contains("1 of 2 nodes run"), "{table}");
        for word in ["lon-1", "running", "yes", "leader", "us -2", "25.0 %"] {
            assert!(lines[2].contains(word), "{word}: {table}");
        }
        assert!(lines[3].contains("paused") && lines[3].ends_with('-'), "{table}");
        assert!(lines[5].contains("lon-2 is silent: no answer"), "{table}");
    }
}
