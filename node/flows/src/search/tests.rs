//! Searches in a simulated mesh.

use std::collections::HashSet;

use proptest::{
    prop_assert, prop_assert_eq,
    sample::select,
    test_runner::{Config, TestRunner},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use starling_proto::NodeId;

use super::{
    budget::{RESERVE_BYTES, RESERVE_RATE},
    question::{ABSENT, LIVE},
    *,
};
use crate::peers::Node;

const RATE: u64 = 1 << 20;
/// The length of a bare ACK.
const PACKET_BYTES: usize = 40;

fn tag(node: u8) -> Tag {
    Tag([node; 5])
}

fn flow(number: u32) -> Flow {
    Flow { client: (number.to_be_bytes(), 40_000).into(), service: ([192, 0, 2, 1], 443).into() }
}

struct Mesh {
    search: Search,
    peers: Peers,
    now: Instant,
    owners: HashMap<Flow, Tag>,
    /// The nodes that have a closing socket with these addresses and ports.
    closing: HashMap<Flow, Tag>,
    silent: HashSet<Tag>,
    round_trip: Duration,
    loss: f64,
    chance: StdRng,
    answers: VecDeque<(Instant, Tag, u32, Claims)>,
    /// The packets by what became of them, as the numbers of their connections.
    passed: Vec<u32>,
    passed_to_closing: Vec<u32>,
    returned: Vec<u32>,
    dropped: usize,
    asked: HashSet<Tag>,
    search_bytes: usize,
}

impl Mesh {
    fn of(nodes: u8) -> Self {
        let now = Instant::now();
        let node =
            |number| Node { id: NodeId::from_bytes([number; 32]), address: flow(0).service, is_alive: true };
        Self {
            search: Search::new(RATE, u32::MAX - 3, now),
            peers: Peers::default().renewed((0..nodes).map(node).collect(), now),
            now,
            owners: HashMap::new(),
            closing: HashMap::new(),
            silent: HashSet::new(),
            round_trip: Duration::from_millis(30),
            loss: 0.0,
            chance: StdRng::seed_from_u64(7),
            answers: VecDeque::new(),
            passed: Vec::new(),
            passed_to_closing: Vec::new(),
            returned: Vec::new(),
            dropped: 0,
            asked: HashSet::new(),
            search_bytes: 0,
        }
    }

    fn kill(&mut self, node: u8) {
        self.silent.insert(tag(node));
        self.peers.0.get_mut(&tag(node)).unwrap().is_alive = false;
    }

    fn receive(&mut self, number: u32) {
        let packet = [&number.to_be_bytes()[..], &[0; PACKET_BYTES - 4]].concat();
        self.search.add_packet(flow(number), packet.into(), &self.peers, self.now);
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += STEP_EVERY;
            while let Some((_, from, number, claims)) = self.answers.pop_front_if(|(at, ..)| *at <= self.now)
            {
                self.search.add_answer(from, number, claims, self.now);
            }
            self.search.step(&self.peers, self.now);
            for action in self.search.take_actions() {
                self.act(action);
            }
        }
    }

    fn act(&mut self, action: Action) {
        let number_of = |packet: Bytes| u32::from_be_bytes(*packet.first_chunk().unwrap());
        match action {
            Action::Pass { to, packet } => {
                let number = number_of(packet);
                if self.owners.get(&flow(number)) == Some(&to) {
                    self.passed.push(number);
                } else {
                    assert_eq!(self.closing.get(&flow(number)), Some(&to));
                    self.passed_to_closing.push(number);
                }
            }
            Action::Return(packet) => self.returned.push(number_of(packet)),
            Action::Dropped(count) => self.dropped += count,
            Action::Ask { to, number, flows, bytes } => {
                self.search_bytes += bytes;
                self.asked.insert(to);
                if !self.silent.contains(&to) && !self.chance.random_bool(self.loss) {
                    let bits_of = |nodes: &HashMap<Flow, Tag>| {
                        let bits = flows.iter().rev().map(|flow| u32::from(nodes.get(flow) == Some(&to)));
                        bits.fold(0, |all, bit| all << 1 | bit)
                    };
                    let claims = Claims { open: bits_of(&self.owners), closing: bits_of(&self.closing) };
                    self.answers.push_back((self.now + self.round_trip, to, number, claims));
                }
            }
        }
    }
}

#[test]
fn a_closing_socket_gets_its_packets_unless_another_node_has_the_connection_open() {
    for (closing, owner) in [(0, 1), (1, 0)] {
        let mut mesh = Mesh::of(3);
        mesh.closing.extend([(flow(1), tag(closing)), (flow(2), tag(closing))]);
        mesh.owners.insert(flow(1), tag(owner));
        mesh.receive(1);
        mesh.receive(2);
        // The answers arrive in separate steps.
        mesh.run(STEP_EVERY);
        let first = mesh.answers.iter().position(|(_, from, ..)| *from == tag(0)).unwrap();
        mesh.answers.swap(0, first);
        mesh.answers.iter_mut().skip(1).for_each(|(at, ..)| *at += 5 * STEP_EVERY);
        mesh.run(Duration::from_millis(150));
        assert!(mesh.passed_to_closing.contains(&2) && !mesh.search.is_searching());

        mesh.passed.clear();
        mesh.receive(1);
        mesh.run(STEP_EVERY);
        assert_eq!(mesh.passed, [1], "the socket of node {closing} is closing");
    }
}

#[test]
fn held_and_later_packets_reach_the_owner_and_a_stray_one_gets_its_reset() {
    let mut mesh = Mesh::of(4);
    mesh.owners.insert(flow(1), tag(2));
    for number in [1, 2, 1] {
        mesh.receive(number);
    }
    mesh.run(Duration::from_millis(100));
    assert_eq!((&mesh.passed[..], &mesh.returned[..]), (&[1, 1][..], &[2][..]));

    let search_bytes = mesh.search_bytes;
    mesh.receive(1);
    mesh.receive(2);
    mesh.run(STEP_EVERY);
    assert_eq!((mesh.passed.len(), mesh.returned.len(), mesh.search_bytes), (3, 2, search_bytes));

    mesh.run(OWNED_KEPT + SWEEP_EVERY);
    assert!(mesh.search.flows.is_empty() && mesh.search.held_bytes == 0 && !mesh.search.is_searching());
}

#[test]
fn a_recent_owner_is_asked_first_and_the_others_if_it_denies() {
    let mut mesh = Mesh::of(50);
    mesh.owners.extend([(flow(1), tag(7)), (flow(2), tag(7)), (flow(3), tag(8))]);
    for (number, nodes_asked) in [(1, 50), (2, 1), (3, 50)] {
        mesh.asked.clear();
        mesh.receive(number);
        mesh.run(Duration::from_millis(100));
        assert_eq!((mesh.passed.last(), mesh.asked.len()), (Some(&number), nodes_asked));
    }
}

#[test]
fn a_live_node_gets_longer_to_answer_than_a_dead_one() {
    let mut mesh = Mesh::of(3);
    mesh.silent.insert(tag(0));
    mesh.receive(1);
    mesh.run(LIVE.timeout);
    assert!(mesh.returned.is_empty());
    mesh.run(STEP_EVERY);
    assert_eq!(mesh.returned, [1]);
    assert_eq!([0, 1].map(|node| mesh.peers.0[&tag(node)].is_unreachable()), [true, false]);

    mesh.kill(0);
    mesh.receive(2);
    mesh.run(ABSENT.timeout + STEP_EVERY);
    assert_eq!(mesh.returned, [1, 2]);
}

#[test]
fn the_client_of_an_owner_that_is_gone_gets_its_reset() {
    let mut mesh = Mesh::of(3);
    mesh.owners.insert(flow(1), tag(0));
    mesh.receive(1);
    mesh.run(Duration::from_millis(100));

    mesh.kill(0);
    let owner = &mesh.peers.0[&tag(0)];
    owner.note_packet();
    while !owner.is_gone() {
        assert!(owner.take_ping());
    }
    mesh.receive(1);
    mesh.run(STEP_EVERY);
    assert_eq!((mesh.passed, mesh.returned), (vec![1], vec![1]));
}

#[test]
fn a_crowd_of_moved_connections_is_found_within_a_second_in_a_large_mesh() {
    let mut mesh = Mesh::of(200);
    mesh.owners.extend((0..10_000).map(|number| (flow(number), tag(number as u8 % 4))));
    for number in 0..10_000 {
        mesh.receive(number);
    }
    mesh.run(Duration::from_secs(1));
    assert_eq!((mesh.passed.len(), mesh.dropped), (10_000, 0));
}

/// The budget may delay a question so long that the owner's answer would otherwise come after its end.
#[test]
fn a_late_question_gets_its_whole_timeout() {
    let (mesh, late) = (Mesh::of(1), LIVE.timeout - STEP_EVERY);
    let mut question = Question::new(vec![flow(1)], &mesh.peers, &[], mesh.now);
    question.awaited[0].note_asked(mesh.now + late);
    assert!(!question.is_over(&mesh.peers, mesh.now + LIVE.timeout));
    assert!(
        question.is_over(&mesh.peers, mesh.now + late + LIVE.timeout) && !question.was_thorough(&mesh.peers)
    );
}

#[test]
fn a_flood_is_never_multiplied_and_resets_no_connection() {
    // A case has up to 200,000 packets.
    let usual = Config::default();
    let mut runner = TestRunner::new(Config {
        cases: usual.cases / 4,
        max_shrink_iters: 32,
        failure_persistence: None,
        ..usual
    });
    let floods = (select(vec![2, 5, 30, 200_u8]), select(vec![1, 10, 100, 500_u32]), 1..400_u64, 0.0..0.05);
    let outcome = runner.run(&floods, |(nodes, strays_per_step, round_trip_ms, loss)| {
        const CONNECTIONS: u32 = 50;
        const SECONDS: u32 = 4;
        let mut mesh = Mesh::of(nodes);
        (mesh.round_trip, mesh.loss) = (Duration::from_millis(round_trip_ms), loss);
        mesh.kill(0);
        mesh.owners.extend((0..CONNECTIONS).map(|number| (flow(number), tag(1))));

        let mut strays = CONNECTIONS..;
        for step in 0..100 * SECONDS {
            for number in strays.by_ref().take(strays_per_step as usize).chain([step % CONNECTIONS]) {
                mesh.receive(number);
            }
            mesh.run(STEP_EVERY);
            prop_assert!(mesh.search.held_bytes <= HELD_BYTES_MAX && mesh.search.queue.len() <= QUEUED_MAX);
        }

        let packets = (100 * SECONDS * (strays_per_step + 1)) as usize;
        // A connection that was found has got its share of a question to all nodes back, and of its repetitions.
        let found = HashSet::<&u32>::from_iter(&mesh.passed).len();
        let spent = mesh.search_bytes.saturating_sub(found * usize::from(nodes) * 256) as f64;
        let seconds = f64::from(SECONDS);
        prop_assert!(spent <= RATE as f64 * (seconds + 1.0));
        prop_assert!(spent <= (packets * PACKET_BYTES) as f64 + RESERVE_BYTES + RESERVE_RATE * seconds);

        mesh.run(2 * LIVE.timeout + QUEUE_TIMEOUT + STEP_EVERY);
        prop_assert!(mesh.returned.iter().all(|number| *number >= CONNECTIONS));
        prop_assert_eq!(mesh.passed.len() + mesh.returned.len() + mesh.dropped, packets);
        prop_assert_eq!(mesh.search.held_bytes, 0);
        Ok(())
    });
    outcome.unwrap();
}
