use proptest::prelude::*;

use super::*;

/// Two connected state machines on a manual clock.
struct Pair {
    sides: [Machine; 2],
    now_us: u64,
    /// Whether packets from a side get through.
    open: [bool; 2],
    sent: [u64; 2],
}

impl Pair {
    fn new() -> Self {
        let settings = Settings { interval_ms: 100, ..Settings::default() };
        let sides = [Machine::new(&settings, 7), Machine::new(&settings, 9)];
        Self { sides, now_us: 0, open: [true, true], sent: [0, 0] }
    }

    fn carry(&mut self, from: usize, packet: Option<Packet>) {
        let mut packet = packet.map(|packet| (from, packet));
        while let Some((from, p)) = packet.take() {
            self.sent[from] += 1;
            if self.open[from] {
                packet =
                    self.sides[1 - from].on_message(&p, self.now_us, 0.5).map(|answer| (1 - from, answer));
            }
        }
    }

    fn pass(&mut self, us: u64) {
        let end = self.now_us + us;
        loop {
            let due = |m: &Machine| m.due_us().unwrap_or(u64::MAX);
            let at = due(&self.sides[0]).min(due(&self.sides[1]));
            if at > end {
                break;
            }
            self.now_us = at;
            for side in 0..2 {
                if due(&self.sides[side]) <= at {
                    let said = self.sides[side].tick(at, 0.5);
                    self.carry(side, said);
                }
            }
        }
        self.now_us = end;
    }

    fn states(&self) -> [State; 2] {
        [self.sides[0].state, self.sides[1].state]
    }
}

#[test]
fn two_sides_come_up_and_speed_up() {
    let mut pair = Pair::new();
    pair.pass(2_000_000);
    assert_eq!(pair.states(), [State::Up, State::Up]);
    assert!(!pair.sides[0].is_polling && !pair.sides[1].is_polling, "both polls were answered");
    let before = pair.sent[0];
    pair.pass(1_000_000);
    let sent = pair.sent[0] - before;
    assert!((10..=14).contains(&sent), "{sent} packets in a second at 100 ms less a quarter at most");
}

/// At 100 ms x 3 a pause of a third of a second was taken for death, and cost up to seven seconds without routes.
#[test]
fn as_it_comes_a_pause_of_half_a_second_is_no_death() {
    let Settings { interval_ms, multiplier, .. } = Settings::default();
    assert!(
        interval_ms * u32::from(multiplier) > 750,
        "a packet may be a quarter early, and the next is late"
    );
}

#[test]
fn silence_is_noticed_within_the_detection_time() {
    let mut pair = Pair::new();
    pair.pass(2_000_000);
    pair.open = [false, true];
    pair.pass(199_999);
    assert_eq!(pair.states()[1], State::Up, "two packets may be missing");
    pair.pass(100_001);
    assert_eq!(pair.states()[1], State::Down);
    assert_eq!(pair.states()[0], State::Down, "who is not heard is told so");
    assert_eq!(pair.sides[1].report().downs, 1);
    pair.open = [true, true];
    pair.pass(3_000_000);
    assert_eq!(pair.states(), [State::Up, State::Up]);
}

#[test]
fn an_end_on_purpose_is_no_failure() {
    let mut pair = Pair::new();
    pair.pass(2_000_000);
    let bye = pair.sides[0].leave();
    pair.carry(0, Some(bye));
    assert_eq!(pair.states(), [State::AdminDown, State::Down]);
    assert_eq!(pair.sides[1].report().downs, 0);
    pair.pass(5_000_000);
    assert_eq!(pair.states()[0], State::AdminDown, "and it stays ended");
}

#[test]
fn a_stalled_node_signals_down_and_recovers() {
    let mut pair = Pair::new();
    pair.pass(2_000_000);
    let said = pair.sides[0].stall(true);
    assert_eq!(said.map(|p| (p.state, p.diagnostic)), Some((State::Down, Diagnostic::Stalled as u8)));
    pair.carry(0, said);
    assert_eq!(pair.sides[1].report().downs, 1);
    pair.pass(5_000_000);
    assert_eq!(pair.states()[0], State::Down);
    assert!(pair.sides[0].stall(false).is_none());
    pair.pass(3_000_000);
    assert_eq!(pair.states(), [State::Up, State::Up]);
}

#[test]
fn packets_of_another_session_do_nothing() {
    let mut pair = Pair::new();
    pair.pass(2_000_000);
    let mut packet = pair.sides[1].packet(false);
    packet.your = 8;
    packet.state = State::Down;
    assert_eq!(pair.sides[0].on_message(&packet, pair.now_us, 0.5), None);
    assert_eq!(pair.states()[0], State::Up);
}

#[test]
fn a_router_that_wants_no_packets_gets_none() {
    let mut pair = Pair::new();
    pair.pass(2_000_000);
    let mut packet = pair.sides[1].packet(false);
    packet.min_rx_us = 0;
    pair.sides[0].on_message(&packet, pair.now_us, 0.5);
    pair.sides[0].tick(pair.sides[0].send_at_us.unwrap_or(0), 0.5);
    assert_eq!(pair.sides[0].send_at_us, None);
}

proptest! {
    /// For any input: no panic, no fast interval unless up, only valid states, and polls are answered.
    #[test]
    fn no_received_packet_disturbs_the_transmit_interval(heard in prop::collection::vec(
        (0_u8..4, any::<bool>(), any::<bool>(), any::<u8>(), 0_u32..3, any::<u32>(), any::<u32>(), 0_u64..2_000_000),
        0..64,
    )) {
        let mut machine = Machine::new(&Settings::default(), 1);
        let mut now_us = 0;
        for (state, poll, is_final, multiplier, your, min_tx_us, min_rx_us, later) in heard {
            let state = [State::AdminDown, State::Down, State::Init, State::Up][usize::from(state)];
            let packet = Packet {
                diagnostic: 0, state, poll, is_final, demand: false, multiplier, my: 5, your, min_tx_us, min_rx_us,
            };
            now_us += later;
            machine.tick(now_us, 0.5);
            let answer = machine.on_message(&packet, now_us, 0.5);
            if poll && your < 2 {
                prop_assert!(answer.is_some_and(|a| a.is_final && !a.poll));
            }
            if machine.state != State::Up {
                prop_assert!(machine.packet(false).min_tx_us >= SLOW_US);
            }
        }
    }
}

/// A router that behaves like FRR. It advertises 1 s until its Poll is answered, and then uses its fast detection time,
/// which is shorter than the node's last slow interval.
struct Router {
    interval_us: u32,
    state: State,
    your: u32,
    is_polling: bool,
    /// The advertised interval, for both directions.
    advertised_us: u32,
    remote_min_tx_us: u32,
    remote_min_rx_us: u32,
    send_at_us: u64,
    expire_at_us: Option<u64>,
    downs: u64,
}

impl Router {
    fn new(interval_us: u32) -> Self {
        Self {
            interval_us,
            state: State::Down,
            your: 0,
            is_polling: false,
            advertised_us: SLOW_US,
            remote_min_tx_us: 1,
            remote_min_rx_us: 1,
            send_at_us: 500_000,
            expire_at_us: None,
            downs: 0,
        }
    }

    fn packet(&self, is_final: bool) -> Packet {
        let advertised_us = if self.is_polling { self.interval_us } else { self.advertised_us };
        Packet {
            diagnostic: 0,
            state: self.state,
            poll: self.is_polling && !is_final,
            is_final,
            demand: false,
            multiplier: 3,
            my: 99,
            your: self.your,
            min_tx_us: advertised_us,
            min_rx_us: advertised_us,
        }
    }

    fn rest(&mut self, now_us: u64) {
        self.expire_at_us = Some(now_us + 3 * u64::from(self.advertised_us.max(self.remote_min_tx_us)));
    }

    fn speed_up(&mut self, now_us: u64) {
        self.advertised_us = self.interval_us;
        self.send_at_us = now_us + u64::from(self.interval_us.max(self.remote_min_rx_us)) * 85 / 100;
    }

    fn fall(&mut self) -> Packet {
        self.downs += u64::from(self.state == State::Up);
        (self.state, self.is_polling, self.advertised_us, self.your) = (State::Down, false, SLOW_US, 0);
        self.packet(false)
    }

    fn on_message(&mut self, packet: &Packet, now_us: u64) -> Vec<Packet> {
        let mut said = Vec::new();
        (self.remote_min_tx_us, self.remote_min_rx_us) = (packet.min_tx_us, packet.min_rx_us);
        self.your = packet.my;
        match (self.state, packet.state) {
            (State::Down, State::Down) => self.state = State::Init,
            (State::Down, State::Init) | (State::Init, State::Init | State::Up) => {
                (self.state, self.is_polling) = (State::Up, true);
                said.push(self.packet(false));
            }
            (State::Up, State::Down) => said.push(self.fall()),
            _ => {}
        }
        if packet.is_final && std::mem::take(&mut self.is_polling) || packet.poll {
            self.speed_up(now_us);
        }
        if packet.poll {
            said.push(self.packet(true));
        }
        self.rest(now_us);
        said
    }

    fn tick(&mut self, now_us: u64) -> Vec<Packet> {
        let mut said = Vec::new();
        if self.expire_at_us.is_some_and(|at| now_us >= at) {
            self.expire_at_us = None;
            said.push(self.fall());
        }
        if now_us >= self.send_at_us {
            said.push(self.packet(false));
            self.send_at_us = now_us + u64::from(self.advertised_us.max(self.remote_min_rx_us)) * 85 / 100;
        }
        said
    }

    fn due_us(&self) -> u64 {
        self.expire_at_us.unwrap_or(u64::MAX).min(self.send_at_us)
    }
}

/// Returns each side's Down transitions in 30 s, the node's first, and the final states.
fn downs(interval_ms: u32, random: f64) -> (u64, u64, [State; 2]) {
    let mut node = Machine::new(&Settings { interval_ms, ..Settings::default() }, 7);
    let mut router = Router::new(interval_ms * 1_000);
    loop {
        let now_us = node.due_us().unwrap_or(u64::MAX).min(router.due_us());
        if now_us > 30_000_000 {
            return (node.report().downs, router.downs, [node.state, router.state]);
        }
        let mut to_router: Vec<Packet> = node.tick(now_us, random).into_iter().collect();
        let mut to_node = router.tick(now_us);
        while !(to_router.is_empty() && to_node.is_empty()) {
            to_node.extend(std::mem::take(&mut to_router).iter().flat_map(|p| router.on_message(p, now_us)));
            to_router.extend(
                std::mem::take(&mut to_node).iter().filter_map(|p| node.on_message(p, now_us, random)),
            );
        }
    }
}

#[test]
fn a_router_that_is_slow_until_its_poll_is_never_lost() {
    for interval_ms in [50, 100, 200, 300] {
        for random in [0.0, 0.3, 0.7, 1.0] {
            let up = [State::Up, State::Up];
            assert_eq!(downs(interval_ms, random), (0, 0, up), "{interval_ms} ms, chance {random}");
        }
    }
}
