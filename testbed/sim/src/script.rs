//! Plays the lines of a written schedule.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, bail, ensure};
use futures_util::future::join_all;
use starling_cluster::{purges::Wait, region::GroupStatus};
use starling_proto::NodeId;
use starling_testbed::{chaos::history::Ended, faults::Fault};
use tokio::time::{Instant, sleep};

use crate::{
    clients::{self, object},
    incidents::{end_processes, impair, lose_data, record},
    node::Node,
    plan::{Departure, Incident, Loss, Step, What},
    process::Process,
    run::become_whole,
    schedule::{Line, Marked, Role, Schedule},
    team::Team,
    world::World,
};

/// An expectation must come true within this time.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(100);

struct Script {
    world: &'static World,
    team: &'static Team,
    names: BTreeMap<String, Vec<usize>>,
    /// The last node of each machine whose entries another node has.
    spared: BTreeMap<usize, &'static Node>,
    impairments: Vec<Incident>,
    mark: Option<GroupStatus>,
}

/// Ends at the first line that fails. Afterwards the mesh must become whole.
pub async fn play(
    world: &'static World,
    team: &'static Team,
    Schedule(lines): &Schedule,
) -> anyhow::Result<()> {
    let mut names = BTreeMap::from_iter(
        world.plan.sites.iter().zip(0..).map(|(site, number)| (site.name.clone(), vec![number])),
    );
    names.insert("all".to_owned(), world.plan.nodes(|_| true));
    let mut script =
        Script { world, team, names, spared: BTreeMap::new(), impairments: Vec::new(), mark: None };
    for (place, line) in lines {
        tracing::info!("== {place}");
        script.play(line).await.with_context(|| place.clone())?;
    }
    script.play(&Line::Heal).await?;
    script.play(&Line::Settle).await.context("after the last line")
}

impl Script {
    async fn play(&mut self, line: &Line) -> anyhow::Result<()> {
        let world = self.world;
        match line {
            Line::Pop { .. } | Line::Mesh { .. } => {}
            Line::Start { nodes } => {
                let numbers = self.numbers(nodes)?;
                self.start(numbers.clone());
                let listens = |number: &usize| world.node(*number).is_some();
                until(|| numbers.iter().all(listens).then_some(()).context("a node does not start")).await?;
            }
            Line::Stop { nodes } => {
                let steps = [Step::Resign, Step::HandOverLead, Step::Depart, Step::StopRaft];
                self.end(nodes, Some(&Departure(steps.map(|step| (step, 20)).into()))).await?;
            }
            Line::Kill { nodes } => self.end(nodes, None).await?,
            Line::OldDisk { node } => {
                let number = self.numbers(node)?[0];
                let node = self.spared.get(&number).filter(|_| world.process(number).is_none());
                lose_data(node.context("it runs, or no other node had its entries")?, Loss::OldDisk).await;
            }
            Line::Cut { from, to, one_way } => {
                self.impair(
                    0,
                    What::Cut { from: self.numbers(from)?, to: self.numbers(to)?, one_way: *one_way },
                );
            }
            Line::Firewall { node } => self.impair(self.numbers(node)?[0], What::Firewall),
            Line::Heal => {
                for incident in self.impairments.drain(..) {
                    record(world, &[], |_| Fault::Heal);
                    impair(world, &incident, -1);
                }
            }
            Line::Wait { seconds } => sleep(Duration::from_secs(*seconds)).await,
            Line::Settle => {
                self.start(self.numbers("all")?);
                ensure!(become_whole(world, self.team).await, "the mesh does not become whole");
            }
            Line::Let { name, role, nodes, first } => {
                let group = until(|| self.led_group(self.running(nodes)?[0])).await?;
                let ids = match role {
                    Role::Leader => Vec::from_iter(group.leader),
                    Role::Voters => group.voters,
                    Role::Followers => {
                        group.voters.into_iter().filter(|id| Some(*id) != group.leader).collect()
                    }
                    Role::Learners => group.learners,
                };
                let numbers =
                    Vec::from_iter(self.machines_of(&ids).into_iter().take(first.unwrap_or(usize::MAX)));
                ensure!(!numbers.is_empty(), "no running node has that role");
                self.names.insert(name.clone(), numbers);
            }
            Line::Voters { nodes, count, among } => {
                until(|| self.has_voters(nodes, *count, among.as_deref())).await?
            }
            &Line::Purge { ref nodes, times, committed, fails } => {
                for node in self.running(nodes)?.repeat(times) {
                    self.purge(node, if committed || fails { Wait::Committed } else { Wait::Applied }, fails)
                        .await?;
                }
            }
            Line::Problem { node, words } => {
                let (node, words) = (self.running(node)?[0], words.join(" "));
                until(|| {
                    let problems =
                        Vec::from_iter(node.roster.diagnosis().into_iter().map(|problem| problem.text));
                    ensure!(problems.iter().any(|text| text.contains(&words)), "it reports {problems:?}");
                    Ok(())
                })
                .await?;
            }
            Line::Mark { node } => self.mark = Some(until(|| self.led_group(self.running(node)?[0])).await?),
            Line::Same { what, nodes } => {
                let of = |group: &GroupStatus| match what {
                    Marked::Term => (group.epoch, group.term),
                    Marked::Epoch => (group.epoch, 0),
                };
                let marked = of(self.mark.as_ref().context("nothing is marked")?);
                for node in self.running(nodes)? {
                    let now = of(&group_at(node));
                    ensure!(now == marked, "{} has {now:?} instead of {marked:?}", node.name());
                }
            }
        }
        Ok(())
    }

    fn numbers(&self, nodes: &str) -> anyhow::Result<Vec<usize>> {
        let sets = nodes
            .split('+')
            .map(|name| self.names.get(name).cloned().with_context(|| format!("{name} is unknown")));
        Ok(sets.collect::<anyhow::Result<Vec<_>>>()?.concat())
    }

    /// It has one node at least.
    fn running(&self, nodes: &str) -> anyhow::Result<Vec<&'static Node>> {
        let running =
            Vec::from_iter(self.numbers(nodes)?.into_iter().filter_map(|number| self.world.node(number)));
        ensure!(!running.is_empty(), "none of {nodes} runs");
        Ok(running)
    }

    fn machines_of(&self, ids: &[NodeId]) -> Vec<usize> {
        self.world.nodes().filter(|node| ids.contains(&node.id)).map(|node| node.process.number).collect()
    }

    fn start(&self, numbers: Vec<usize>) {
        for number in numbers.into_iter().filter(|number| self.world.process(*number).is_none()) {
            record(self.world, &[number], Fault::Start);
            Process::start(self.world, number);
        }
    }

    async fn end(&mut self, nodes: &str, departure: Option<&Departure>) -> anyhow::Result<()> {
        let (world, numbers) = (self.world, self.numbers(nodes)?);
        let ends = numbers
            .iter()
            .map(async |number| end_processes(world, &incident(*number, What::Kill), departure, drop).await);
        let spared = join_all(ends).await;
        self.spared.retain(|number, _| !numbers.contains(number));
        self.spared.extend(spared.into_iter().flatten().map(|node| (node.process.number, node)));
        Ok(())
    }

    fn impair(&mut self, node: usize, what: What) {
        let incident = incident(node, what);
        let (fault, nodes) = impair(self.world, &incident, 1);
        record(self.world, &nodes, |_| fault);
        self.impairments.push(incident);
    }

    /// The group as the leader of this node sees it.
    fn led_group(&self, node: &Node) -> anyhow::Result<GroupStatus> {
        let leader = self.world.nodes().find(|other| Some(other.id) == group_at(node).leader).map(group_at);
        leader
            .filter(|group| group.role == "leader")
            .with_context(|| format!("{} has no running leader", node.name()))
    }

    fn has_voters(&self, nodes: &str, count: usize, among: Option<&str>) -> anyhow::Result<()> {
        for node in self.running(nodes)? {
            let (voters, name) = (self.led_group(node)?.voters, node.name());
            ensure!(
                voters.len() == count && group_at(node).voters == voters,
                "{name} has {} voters",
                voters.len()
            );
            if let Some(among) = among {
                let allowed = Vec::from_iter(self.running(among)?.into_iter().map(|node| node.id));
                ensure!(voters.iter().all(|voter| allowed.contains(voter)), "{name} has another voter");
            }
        }
        Ok(())
    }

    /// The checker then sees what each node serves.
    async fn purge(&self, node: &'static Node, wait: Wait, fails: bool) -> anyhow::Result<()> {
        let read_all = || join_all(self.world.nodes().map(|node| clients::read(node, object(0), false)));
        read_all().await;
        let (running, name) = (Vec::from_iter(self.world.nodes().map(Node::name)), node.name());
        match clients::purge_and_wait(
            node,
            &object(0),
            wait,
            if fails { Duration::from_secs(2) } else { PATIENCE },
        )
        .await
        {
            Ended::Acknowledged { .. } if fails => bail!("{name} has acknowledged a purge"),
            Ended::Acknowledged { complete, applied, .. } => {
                let has_all = wait == Wait::Committed || running.iter().all(|name| applied.contains(name));
                ensure!(complete && has_all, "a purge at {name} has reached only {applied:?}");
            }
            Ended::Refused { why } | Ended::Unknown { why } => {
                ensure!(fails, "a purge at {name} has failed: {why}")
            }
        }
        read_all().await;
        Ok(())
    }
}

fn incident(node: usize, what: What) -> Incident {
    Incident { number: 0, from_ms: 0, until_ms: 0, node, what }
}

fn group_at(node: &Node) -> GroupStatus {
    node.replication.group.status().borrow().clone()
}

async fn until<T>(look: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match look() {
            Err(_) if Instant::now() < deadline => sleep(LOOK_EVERY).await,
            outcome => return outcome,
        }
    }
}
