//! The real parts of a node, wired as `node/app/src/mesh` does it, over the simulated network and disk.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use starling_base::{
    clock::Clock,
    identity::Identity,
    records::Records,
    tasks::{Supervisor, Tasks},
};
use starling_cluster::{
    adapters::{Prober, pass_reports},
    gossip::{self, Gossip, Local},
    purges::{LogParts, Purges, Replication, Seams},
    region::{self, HAND_OVER_TIMEOUT, Tuning},
    roster::{self, RosterManager},
};
use starling_proto::{
    NodeId,
    members::{Addresses, Health, Members, Profile, View},
    purge::{Catalog, Region, Versions},
    ring::ShieldRings,
    ticket::{Admission, Claim, Ticket},
    traffic::{self, Fitness, Inputs, Intents, NodeReport, PopName, RouteStatus, TrafficPolicy},
    wire::Hello,
};
use starling_store::Logs;
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    disk::{MemoryIndex, MemoryStorage},
    link::{ACK_TIMEOUT, Link},
    overlay::{Flooding, Port, expire_connections},
    plan::{Site, Step},
    process::Process,
    world::address_of,
    writes::Writes,
};

const QUEUE_MAX: usize = 256;
/// The time that a process has spent on opening a large disk when it joins the mesh.
const SLOW_OPENING: Duration = Duration::from_secs(12);
const SWEEP_EVERY: Duration = Duration::from_secs(10);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Each node has the first machines as its peers.
const SEEDS: usize = 2;

pub struct Node {
    pub process: &'static Process,
    pub id: NodeId,
    pub clock: Clock,
    pub link: Arc<Link>,
    pub port: Arc<Port>,
    pub prober: Prober,
    pub logs: Logs,
    pub replication: Replication,
    pub purges: Purges,
    pub writes: Arc<Writes>,
    pub records: Records,
    pub roster: RosterManager,
    pub supervisor: Supervisor,
    /// The rings, and the catalog from which they were made.
    pub shields: Mutex<(ShieldRings, Arc<Catalog>)>,
    view: watch::Receiver<Arc<View>>,
    policy: Mutex<TrafficPolicy>,
    gossip_tasks: (TaskTracker, CancellationToken),
    group_tasks: (TaskTracker, CancellationToken),
}

impl Node {
    pub async fn start(process: &'static Process) -> anyhow::Result<()> {
        let opens_slowly = process.machine().disk.content.lock().incarnation > 0 && rand::random_ratio(1, 4);
        let clock = Clock::started_ago(if opens_slowly { SLOW_OPENING } else { Duration::ZERO });
        let (site, limits) = (process.site(), &process.world.plan.limits);
        process.machine().disk.content.lock().times.begin_run(clock.now_ms());
        let (identity, to_gossip, logs) =
            (identity(process)?, gossip_settings(process, clock), open_logs(process)?);
        let (id, seeds) = (identity.id, to_gossip.peers.clone());

        let gossip::Settings { incarnation, addresses, weight, .. } = to_gossip;
        let profile = Profile { ticket: identity.ticket.clone(), incarnation, addresses, weight };
        let state = Members::new(profile, to_gossip.members.clone(), 0).state().clone();
        let hello = watch::Sender::new(Arc::new(Hello { state, roster: Vec::new() }));
        let (greetings, news, probes, reports) = (
            mpsc::channel(QUEUE_MAX),
            mpsc::channel(QUEUE_MAX),
            mpsc::channel(QUEUE_MAX),
            mpsc::channel(QUEUE_MAX),
        );
        let link = Arc::new(Link::new(process, hello.subscribe(), greetings.0, reports.0));
        process.spawn(pass_reports(reports.1, news.0));
        let wires = gossip::Channels { greetings: greetings.1, link_news: news.1, probes: probes.0, hello };
        let (overlay, port) = Flooding::new(process);
        let (gossip, task) = Gossip::over(Box::new(overlay), to_gossip, Arc::new(identity), wires)?;

        link.policy.follow(gossip.view());

        let settings = region_settings(process, id);
        let seams = Seams {
            store: logs.clone(),
            link: link.clone(),
            storage: Arc::new(MemoryStorage { process, lock: Arc::default() }),
            tuning: Tuning {
                snapshot_every: limits.snapshot_every,
                keep: limits.snapshot_every,
                ..Tuning::default()
            },
        };
        let replication = Replication::open_over(settings.clone(), seams, &gossip, clock).await?;
        let purges = Purges::of_logs(LogParts {
            store: logs.clone(),
            clock,
            me: id,
            name: site.name.clone(),
            replication: Some(replication.clone()),
        });
        let records = Records::new(logs.catalog(), id, clock, purges.committer());
        let roster = RosterManager::new(roster::Parts {
            replication: replication.clone(),
            gossip: gossip.clone(),
            purges: purges.clone(),
            records: records.clone(),
            settings,
            seeds,
            services: watch::channel(0).1,
        });
        let places = process.world.plan.sites.iter().map(|site| (pop_of(site), Default::default())).collect();
        let node = process.node.get_or_init(|| Self {
            prober: Prober::new(link.clone(), gossip.view(), ACK_TIMEOUT),
            writes: Writes::new(process, clock, &logs, &purges),
            supervisor: Supervisor::default(),
            shields: Mutex::new((
                ShieldRings::of(Region::new(site.region), &records.catalog()),
                records.catalog(),
            )),
            view: gossip.view(),
            policy: Mutex::new(TrafficPolicy::new(
                id,
                pop_of(site),
                traffic::Settings { places, ..Default::default() },
            )),
            gossip_tasks: Default::default(),
            group_tasks: Default::default(),
            process,
            id,
            clock,
            link,
            port,
            logs,
            replication,
            purges,
            records,
            roster,
        });
        process.spawn(node.prober.clone().run(probes.1));
        node.supervisor.enter(|| node.start_tasks(task));
        Ok(())
    }

    fn start_tasks(&'static self, gossip: gossip::Task) {
        let (tasks, stop) = &self.gossip_tasks;
        tasks.keep("gossip", stop, gossip.run(Arc::new(|| self.local()), stop.clone()));
        tasks.keep_until("roster", stop, self.roster.clone().run());
        let (tasks, stop) = &self.group_tasks;
        tasks.keep("Raft", stop, self.replication.group.run(stop.clone()));
        self.replication.start(&TaskTracker::new(), &CancellationToken::new());
        self.process.spawn(expire_connections(self));
        self.process.spawn(self.link.policy.budget.watch());
        self.process.spawn(async {
            loop {
                sleep(SWEEP_EVERY).await;
                // A faulty disk is swept later.
                let _ = self.logs.sweep(0).await;
            }
        });
    }

    /// Takes one step of a stop or a hand-over.
    pub async fn take_step(&self, step: Step) {
        let stop = async |(tasks, stop): &(TaskTracker, CancellationToken)| {
            stop.cancel();
            tasks.close();
            let _ = timeout(STOP_TIMEOUT, tasks.wait()).await;
        };
        match step {
            Step::Resign => self.replication.group.resign().await,
            Step::HandOverLead => self.replication.group.hand_over(HAND_OVER_TIMEOUT).await,
            Step::Depart => {
                self.replication.leave();
                stop(&self.gossip_tasks).await;
            }
            Step::StopRaft => {
                self.writes.drain().await;
                stop(&self.group_tasks).await;
            }
        }
    }

    pub fn name(&self) -> String {
        self.process.site().name.clone()
    }

    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    pub fn is_fenced(&self) -> bool {
        self.replication.trust.is_fenced(self.clock.up_ms())
    }

    /// The PoPs to which the traffic policy lets DNS send nobody.
    pub fn pops_without_weight(&self) -> Vec<String> {
        let view = self.view();
        let me = NodeReport { fitness: Fitness::of(&self.local().health), ..NodeReport::default() };
        let inputs = Inputs {
            me: &me,
            nodes: &BTreeMap::new(),
            pop: &view.pops.own,
            pops: &view.pops.others,
            intents: &Intents::default(),
            is_met: true,
        };
        let weights = self.policy.lock().weights(&inputs, self.clock.up_ms()).pops.into_iter();
        weights.filter(|pop| pop.weight == 0).map(|pop| format!("{} ({})", pop.name, pop.reason)).collect()
    }

    fn local(&self) -> Local {
        let disk_ok = !self.logs.is_stalled() && !self.logs.has_unwritten();
        Local {
            health: Health {
                ready: true,
                draining: false,
                origins_ok: true,
                disk_ok,
                fenced: self.is_fenced(),
            },
            load: *self.process.world.load.lock(),
            versions: Versions::clone(&self.logs.stamp()),
            routes: RouteStatus { capacity: 100, ..RouteStatus::default() },
            ..Local::default()
        }
    }
}

fn identity(process: &Process) -> anyhow::Result<Identity> {
    let (Site { name, region, pop, is_durable }, keypair) =
        (process.site(), process.machine().key.lock().clone());
    let id = NodeId::of(&keypair.public()).expect("the key is ed25519");
    let claim = Claim {
        node: id,
        name: name.clone(),
        region: (*region).to_owned(),
        pop: pop.clone(),
        may_shield: *is_durable,
        expires_ms: u64::MAX,
    };
    Ok(Identity { keypair, id, ticket: Ticket::open(claim)?, admission: Admission::Open })
}

fn gossip_settings(process: &Process, clock: Clock) -> gossip::Settings {
    let (address, mut disk) = (address_of(process.number), process.machine().disk.content.lock());
    disk.incarnation = clock.now_ms().max(disk.incarnation + 1);
    gossip::Settings {
        peers: (0..SEEDS)
            .filter(|seed| *seed != process.number)
            .map(|seed| address_of(seed).to_string())
            .collect(),
        connections_target: process.world.plan.limits.connections_target,
        incarnation: disk.incarnation,
        addresses: Addresses { mesh: address, link_quic: address },
        ..Default::default()
    }
}

fn region_settings(process: &Process, me: NodeId) -> region::Settings {
    let (site, plan) = (process.site(), &process.world.plan);
    let durable = plan.nodes(|other| other.region == site.region && other.is_durable).len();
    region::Settings {
        expect: plan.limits.has_region_expect.then_some(durable.max(1)),
        voters_max: plan.limits.voters_max,
        region: Region::new(site.region),
        name: site.name.clone(),
        me,
        has_peers: true,
        ..Default::default()
    }
}

fn open_logs(process: &Process) -> anyhow::Result<Logs> {
    let (disk, limits) = (&process.machine().disk, &process.world.plan.limits);
    let settings = starling_store::Settings {
        region: process.site().region.to_owned(),
        purge_log_entries_max: limits.log_entries_max,
        purge_selectors_max: limits.selectors_max,
        ..Default::default()
    };
    let startup = disk.content.lock().index.state.clone();
    Ok(Logs::open(&settings, Arc::new(MemoryIndex { disk, has_failed: false.into() }), &startup)?)
}

fn pop_of(site: &Site) -> PopName {
    PopName::new(site.region, &site.pop)
}
