//! Connects `flows` and the kernel's filter to the running node.

mod drains;
mod keeper;

use std::{io, os::fd::OwnedFd, sync::Arc};

use parking_lot::Mutex;
use starling_api::routes::{FlowsReport, Passing, PassingState};
use starling_base::{
    identity::Identity,
    listen::PassedSocket,
    metrics::{Collector, Scrape},
    problem::Problem,
    tasks::Tasks,
};
use starling_flows::{Counters, Flows, Node, Parts, Port};
use starling_front::Front;
use starling_proto::members::{Status, View};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::keeper::Keeper;
use crate::{app::Core, config::Config, mesh::Mesh, routing::Routing};

const NO_SECRET: &str = "the node has no cluster secret, which authenticates the packets between nodes";
const FILTER_REMEDY: &str = "run `systemctl start starling-filter.socket`, or see \"The helper\" in the manual's page on moved connections";

/// A node's means to keep moved connections and to drop banned packets, and their state. It is cheap to clone.
#[derive(Clone)]
pub struct MovedConnections {
    /// It is absent unless the node passes packets on.
    pub flows: Option<Flows>,
    counters: Arc<Counters>,
    state: Arc<Mutex<State>>,
    /// A successor runs, and has its own filter.
    handed_over: CancellationToken,
}

#[derive(Default)]
struct State {
    /// Why the node passes nothing on, although it should.
    failure: Option<Problem>,
    /// Whether the node passes TCP on while it has its filter.
    wants_tcp: bool,
    wants_bans: bool,
    /// The helper takes a socket as the proof of its port.
    listeners: Option<Arc<[OwnedFd]>>,
    filter_failure: Option<String>,
    /// The networks that exceed the kernel's limit.
    bans_left_out: usize,
}

impl MovedConnections {
    /// It comes before the listeners, whose connection ids depend on it.
    pub fn new(config: &Config, identity: &Identity) -> Self {
        let has_prefixes = config.anycast.as_ref().is_some_and(|anycast| !anycast.routes.prefixes.is_empty());
        let is_wanted = config.flows.enabled && has_prefixes && config.mesh.is_some();
        let (counters, mut state) = (Arc::<Counters>::default(), State::default());
        let handed_over = CancellationToken::new();
        let mut flows = None;
        if is_wanted {
            match crate::app::cluster_secret(config, identity) {
                Some(secret) => {
                    flows = Some(Flows::new(&secret, identity.id, Arc::clone(&counters), handed_over.clone()))
                }
                None => {
                    state.failure = Some(not_passed(NO_SECRET, "give all nodes the same `mesh.secret_file`"))
                }
            }
        }
        Self { flows, counters, state: Arc::new(Mutex::new(state)), handed_over }
    }

    /// Starts passing packets on, and loads the filter. It returns the socket that a successor adopts. After a failure the node
    /// runs without, and reports a problem.
    pub async fn start(
        &self,
        config: &Config,
        core: &Core,
        front: &Front,
        routing: &Routing,
    ) -> Option<PassedSocket> {
        let mut socket = None;
        if let Some((flows, mesh)) = self.flows.as_ref().zip(core.mesh.as_ref()) {
            match start_passing(flows, config, core, mesh, front) {
                Ok(copy) => {
                    socket = Some(copy);
                    let release = drains::release_clients(
                        routing.driver(),
                        Arc::clone(&self.counters),
                        front.graceful_close(),
                    );
                    core.tasks.start_until(&core.stop, release);
                }
                Err(error) => {
                    let cause = format!("the node has no socket for the packets between nodes: {error}");
                    self.state.lock().failure = Some(not_passed(&cause, "restart the node"));
                }
            }
        }

        // No route leads to loopback, and the filter does not see it.
        if front.addresses().iter().all(|address| address.ip().is_loopback()) {
            return socket;
        }
        let (wants_tcp, wants_bans) = (socket.is_some(), config.flows.drop_list.is_some());
        if wants_tcp || wants_bans {
            {
                let mut state = self.state.lock();
                state.wants_tcp = wants_tcp;
                state.wants_bans = wants_bans;
                state.listeners = copy_listeners(front).ok().map(Arc::from);
            }
            // A packet that arrives before the filter resets its client, so the first attempt comes before any route.
            let keeper = Keeper::new(self.clone(), config, core, routing).step().await;
            let keep = self.handed_over.clone().run_until_cancelled_owned(keeper.run());
            core.response_tasks.start_until(&core.stop_responses, keep);
        }
        socket
    }

    /// Closes the copies of the listeners, which would keep those open. The filter cannot be loaded again after this.
    pub fn release_listeners(&self) {
        self.state.lock().listeners = None;
    }

    /// Leaves the work to a successor, once the result is dropped.
    pub fn hand_over_at_drop(&self) -> DropGuard {
        self.handed_over.clone().drop_guard()
    }

    pub fn report(&self, own_connections: u64) -> FlowsReport {
        let (state, counters) = (self.state.lock(), &self.counters);
        let quic = match (&state.failure, &self.flows) {
            (Some(_), _) => PassingState::Failed,
            (None, Some(_)) => PassingState::On,
            (None, None) => PassingState::Off,
        };
        let tcp = match quic {
            PassingState::On if !state.wants_tcp => PassingState::Off,
            PassingState::On if state.filter_failure.is_some() => PassingState::Failed,
            other => other,
        };
        FlowsReport {
            own_connections,
            moved_connections: counters.connections.get(),
            tcp: Passing {
                state: tcp,
                passed: counters.tcp_passed.get(),
                received: counters.tcp_received.get(),
            },
            quic: Passing {
                state: quic,
                passed: counters.quic_passed.get(),
                received: counters.quic_received.get(),
            },
            banned_networks: counters.banned_networks.get(),
            banned_packets: counters.banned_packets.get(),
            problem: state
                .failure
                .as_ref()
                .map(|one| one.text.clone())
                .or_else(|| state.filter_failure.clone()),
        }
    }

    /// A node without a mesh has no `view`.
    pub fn diagnosis(&self, view: Option<Arc<View>>) -> Vec<Problem> {
        let state = self.state.lock();
        let mut problems = Vec::from_iter(state.failure.clone());
        problems.extend(self.flows.as_ref().zip(view).and_then(|(flows, view)| unreachable(flows, &view)));
        let not_dropped = |cause: &str, remedy| {
            let text = format!("the kernel does not drop all packets of `flows.drop_list`: {cause}");
            Problem::warning("BansNotDropped", text, remedy)
        };
        if let Some(cause) = &state.filter_failure {
            if state.wants_tcp {
                let text = format!("a change of routes breaks TCP connections: {cause}");
                problems.push(Problem::warning("PacketsNotPassed", text, FILTER_REMEDY));
            }
            if state.wants_bans {
                problems.push(not_dropped(cause, FILTER_REMEDY));
            }
        }
        if state.bans_left_out > 0 {
            let cause = format!("{} networks exceed its limit", state.bans_left_out);
            problems.push(not_dropped(&cause, "shorten the list, or join its addresses to networks"));
        }
        problems
    }
}

impl Collector for MovedConnections {
    fn collect(&self, out: &mut Scrape) {
        if self.flows.is_some() || self.state.lock().wants_bans {
            self.counters.expose(out);
        }
    }
}

fn not_passed(cause: &str, remedy: &str) -> Problem {
    Problem::warning("PacketsNotPassed", format!("a change of routes breaks connections: {cause}"), remedy)
}

fn unreachable(flows: &Flows, view: &View) -> Option<Problem> {
    let nodes = flows.unreachable_nodes();
    let first = view.name_of(nodes.first()?);
    let cause = match nodes.len() {
        1 => format!("{first} does not answer the packets that this node passes on"),
        count => {
            format!("{count} nodes, such as {first}, do not answer the packets that this node passes on")
        }
    };
    let remedy = "upgrade all nodes, give them one `mesh.secret_file` and `anycast.prefixes`, and open their UDP port of `mesh.link_quic`";
    // Every upgrade from a release without the feature passes through this state.
    Some(not_passed(&cause, remedy).without_alert())
}

fn start_passing(
    flows: &Flows,
    config: &Config,
    core: &Core,
    mesh: &Mesh,
    front: &Front,
) -> io::Result<PassedSocket> {
    let port = Port::beside(mesh.link.copy_quic_socket()?.ok_or(io::ErrorKind::NotConnected)?)?;
    let copy = port.copy_socket()?;
    let view = mesh.gossip.view();
    let parts = Parts {
        port,
        address: mesh.addresses.link_quic,
        quic_listeners: front.quic_addresses().collect(),
        nodes: Box::new(move || other_nodes(&view.borrow())),
        search_rate: config.flows.search_rate,
    };
    core.response_tasks.start(flows.start(parts, &core.stop_responses)?);
    Ok(copy)
}

fn copy_listeners(front: &Front) -> io::Result<Vec<OwnedFd>> {
    let tcp = front.sockets().map(|(_, socket)| socket.try_clone_to_owned());
    tcp.chain(front.copy_quic_sockets()?.into_iter().map(|passed| Ok(passed.socket))).collect()
}

fn other_nodes(view: &View) -> Vec<Node> {
    let others = view.members.iter().filter(|(id, _)| **id != view.me);
    others
        .map(|(id, member)| Node {
            id: *id,
            address: member.profile.addresses.link_quic,
            is_alive: member.status == Status::Alive,
        })
        .collect()
}
