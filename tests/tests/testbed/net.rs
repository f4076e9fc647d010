//! Tests of a real namespace network.

use std::{
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use starling_testbed::{
    net::{Net, State, inside, wan::control::Counts},
    topology::{Link, OriginPlace, Pop, Quality, Topology},
};
use starling_tests::require;

use super::left::{left, read, record};

const TEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long nothing has to come for it to count as silence.
const SILENCE: Duration = Duration::from_millis(300);
const PORT: u16 = 7_777;

/// Two nodes in `lon`, one in `nyc`, and the origin beside `nyc`.
fn topology(quality: Quality) -> Topology {
    let pop = |name: &str, nodes| Pop { name: name.to_owned(), region: "eu".to_owned(), nodes, binary: None };
    Topology {
        name: String::new(),
        title: String::new(),
        origin: OriginPlace { pop: Some("nyc".to_owned()) },
        pops: vec![pop("lon", 2), pop("nyc", 1)],
        paths: vec![Link { between: ["lon".to_owned(), "nyc".to_owned()], quality }],
        default_path: Quality::default(),
        anycast: None,
        joined: false,
        spares: Vec::new(),
        node: toml::Table::new(),
    }
}

/// A network that is gone when the test is over.
struct NetGuard {
    net: Net,
    runtime: tokio::runtime::Runtime,
    _dir: tempfile::TempDir,
}

impl NetGuard {
    fn new(quality: Quality) -> Self {
        require("namespaces");
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let net = runtime.block_on(Net::create(&topology(quality), dir.path())).unwrap();
        Self { net, runtime, _dir: dir }
    }

    fn state(&self) -> &State {
        &self.net.state
    }

    fn cut(&self, from: &[&str], to: &[&str]) {
        let addresses = |names: &[&str]| names.iter().map(|name| self.address(name)).collect::<Vec<_>>();
        self.runtime.block_on(self.state().cut(&addresses(from), &addresses(to))).unwrap();
    }

    fn heal(&self) {
        self.runtime.block_on(self.state().heal()).unwrap();
    }

    fn degrade(&self, from: &str, to: &str, quality: Option<Quality>) {
        self.runtime.block_on(self.state().degrade(from, to, quality)).unwrap();
    }

    fn address(&self, name: &str) -> IpAddr {
        if name == "origin" { self.net.origin.address } else { self.net.places[name].address }
    }

    fn namespace(&self, name: &str) -> &str {
        if name == "origin" { &self.net.origin.namespace } else { &self.net.places[name].namespace }
    }

    /// Runs a closure in a node's namespace.
    fn at<T: Send>(&self, name: &str, act: impl FnOnce() -> T + Send) -> T {
        inside(self.namespace(name), act).unwrap()
    }

    fn udp(&self, name: &str) -> UdpSocket {
        let socket = self.at(name, || UdpSocket::bind(SocketAddr::new(self.address(name), PORT))).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket
    }

    /// The number of delivered packets, once the emulator has processed `packets`.
    fn delivered_of(&self, packets: u64) -> u64 {
        let began = Instant::now();
        loop {
            let stats = self.runtime.block_on(self.state().stats()).unwrap();
            let sum = |of: fn(&Counts) -> u64| stats.lines.iter().map(|line| of(&line.counts)).sum::<u64>();
            if stats.held == 0 && sum(|counts| counts.packets) == packets {
                return sum(|counts| counts.delivered);
            }
            assert!(began.elapsed() < TEST_TIMEOUT, "{packets} packets were sent: {stats:?}");
            thread::sleep(Duration::from_millis(1));
        }
    }

    fn to(&self, name: &str) -> SocketAddr {
        SocketAddr::new(self.address(name), PORT)
    }
}

impl Drop for NetGuard {
    fn drop(&mut self) {
        let removed = self.runtime.block_on(self.state().remove());
        if !thread::panicking() {
            removed.unwrap();
        }
    }
}

/// Receives a packet, and retries if a suspend of the machine interrupts the wait.
fn receive(socket: &UdpSocket, packet: &mut [u8]) -> std::io::Result<SocketAddr> {
    loop {
        match socket.recv_from(packet) {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result.map(|(_, from)| from),
        }
    }
}

/// Sends one packet and waits for it; the time it took.
fn one_way(from: &UdpSocket, to: &UdpSocket) -> Duration {
    let began = Instant::now();
    from.send_to(b"x", to.local_addr().unwrap()).expect("nobody tells the sender of anything");
    receive(to, &mut [0; 16]).expect("it arrives");
    began.elapsed()
}

/// Asserts that a packet is dropped silently.
fn assert_dropped(from: &UdpSocket, to: &UdpSocket) {
    to.set_read_timeout(Some(SILENCE)).unwrap();
    from.send_to(b"x", to.local_addr().unwrap()).expect("nobody tells the sender of anything");
    assert!(receive(to, &mut [0; 16]).is_err(), "it must not arrive");
    from.send_to(b"x", to.local_addr().unwrap()).expect("no ICMP error came back");
    assert!(receive(to, &mut [0; 16]).is_err(), "it must not arrive");
    to.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
}

#[test]
fn everybody_reaches_everybody_and_the_delay_is_between_pops_only() {
    let laid = NetGuard::new(Quality { delay_ms: 60.0, ..Quality::default() });
    let names = ["lon-1", "lon-2", "nyc-1", "origin"];
    let sockets = names.map(|name| laid.udp(name));
    for (from, sender) in names.iter().zip(&sockets) {
        for (to, receiver) in names.iter().zip(&sockets).filter(|(to, _)| *to != from) {
            let took = one_way(sender, receiver);
            if from.starts_with("lon") != to.starts_with("lon") {
                assert!(took >= Duration::from_millis(60), "{from} to {to} took {took:?}");
            }
        }
    }
    // The host reaches all nodes without the WAN emulator, and they reach it.
    let host = UdpSocket::bind("0.0.0.0:0").unwrap();
    host.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    for (name, socket) in names.iter().zip(&sockets) {
        host.send_to(b"x", laid.to(name)).unwrap();
        let from = receive(socket, &mut [0; 16]).unwrap();
        socket.send_to(b"x", from).unwrap();
        receive(&host, &mut [0; 16]).unwrap();
    }
    let stats = laid.runtime.block_on(laid.state().stats()).unwrap();
    let passed: u64 = stats.lines.iter().map(|line| line.counts.delivered).sum();
    assert_eq!(passed, 8, "what is between PoPs, and only that, passes the link");
}

#[test]
fn a_cut_is_one_way_and_silent_inside_a_pop_and_between_them() {
    let laid = NetGuard::new(Quality { delay_ms: 20.0, ..Quality::default() });
    let [a, b, c, origin] = ["lon-1", "lon-2", "nyc-1", "origin"].map(|name| laid.udp(name));
    // Cuts must also apply to paths that were in use.
    one_way(&a, &b);
    one_way(&a, &c);
    laid.cut(&["lon-1"], &["lon-2", "nyc-1"]);
    assert_dropped(&a, &b);
    assert_dropped(&a, &c);
    for (from, to) in [(&b, &a), (&c, &a), (&b, &c), (&c, &b), (&a, &origin), (&origin, &a)] {
        one_way(from, to);
    }
    // Repeating or extending a cut is allowed.
    laid.cut(&["lon-1", "nyc-1"], &["lon-2", "nyc-1", "origin"]);
    assert_dropped(&c, &origin);
    one_way(&origin, &c);
    laid.heal();
    for (from, to) in [(&a, &b), (&a, &c), (&c, &origin)] {
        one_way(from, to);
    }
    laid.heal();
}

#[test]
fn a_packet_in_flight_at_a_cut_does_not_arrive() {
    // The delay lets the cut arrive in time on any machine.
    const DELAY: Duration = Duration::from_secs(3);
    let quality = Quality { delay_ms: DELAY.as_millis() as f64, ..Quality::default() };
    let laid = NetGuard::new(quality);
    let (a, c) = (laid.udp("lon-1"), laid.udp("nyc-1"));
    a.send_to(b"x", laid.to("nyc-1")).unwrap();
    laid.cut(&["lon-1"], &["nyc-1"]);
    c.set_read_timeout(Some(DELAY + SILENCE)).unwrap();
    assert!(receive(&c, &mut [0; 16]).is_err(), "it must not arrive");
}

#[test]
fn a_connection_receives_nothing_during_a_cut_and_resumes_after_it() {
    use std::io::{Read, Write};
    let laid = NetGuard::new(Quality::default());
    for (from, to) in [("lon-1", "lon-2"), ("lon-1", "nyc-1")] {
        let listener = laid.at(to, || TcpListener::bind(laid.to(to))).unwrap();
        let mut near = laid.at(from, || TcpStream::connect_timeout(&laid.to(to), TEST_TIMEOUT)).unwrap();
        let (mut far, _) = listener.accept().unwrap();
        near.write_all(b"a").unwrap();
        far.read_exact(&mut [0]).unwrap();
        laid.cut(&[from], &[to]);
        near.write_all(b"b").unwrap();
        far.set_read_timeout(Some(SILENCE)).unwrap();
        let error = far.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock, "silence, not an error: {error}");
        let connected = laid.at(from, || TcpStream::connect_timeout(&laid.to(to), SILENCE));
        assert_eq!(connected.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
        laid.heal();
        far.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        far.read_exact(&mut [0]).expect("it is sent again");
    }
}

#[test]
fn a_link_gets_worse_in_one_direction_until_it_is_healed() {
    let laid = NetGuard::new(Quality::default());
    let (a, b, c) = (laid.udp("lon-1"), laid.udp("lon-2"), laid.udp("nyc-1"));
    laid.degrade("lon", "nyc", Some(Quality { delay_ms: 150.0, ..Quality::default() }));
    assert!(one_way(&a, &c) >= Duration::from_millis(150));
    laid.degrade("lon", "nyc", None);
    assert_dropped(&a, &c);
    assert_dropped(&b, &c);
    one_way(&c, &a);
    one_way(&a, &b);
    laid.heal();
    one_way(&a, &c);
    let error = laid.runtime.block_on(laid.state().degrade("lon", "mars", None)).unwrap_err();
    assert!(format!("{error:#}").contains("mars"), "{error:#}");
}

#[test]
fn loss_and_duplicates_are_those_of_the_link() {
    let laid = NetGuard::new(Quality { loss_percent: 20.0, duplicate_percent: 10.0, ..Quality::default() });
    let (a, c) = (laid.udp("lon-1"), laid.udp("nyc-1"));
    let numbers: Vec<u32> = (0..2_000).collect();
    let (mut times, mut sent, mut received) = (vec![0; numbers.len()], 0, 0);
    // Small batches keep the receiver's buffer from overflowing.
    for some in numbers.chunks(100) {
        for number in some {
            a.send_to(&number.to_be_bytes(), laid.to("nyc-1")).unwrap();
        }
        sent += some.len() as u64;
        let delivered = laid.delivered_of(sent);
        while received < delivered {
            let mut packet = [0; 4];
            receive(&c, &mut packet).unwrap();
            times[u32::from_be_bytes(packet) as usize] += 1;
            received += 1;
        }
    }
    let share = |wanted: i32| times.iter().filter(|times| **times == wanted).count() as f64 / 2_000.0;
    assert!((share(0) - 0.2).abs() < 0.04 && (share(2) - 0.08).abs() < 0.03, "{} {}", share(0), share(2));
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_frozen_namespace_stands_still_and_goes_on() {
    require("cgroup2");
    let laid = NetGuard::new(Quality::default());
    let freeze = |frozen| laid.runtime.block_on(laid.state().freeze(laid.namespace("lon-1"), frozen));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ticks");
    let _child = Killed(
        Command::new("ip")
            .args(["netns", "exec", laid.namespace("lon-1"), "sh", "-c"])
            .arg("while true; do echo x >> \"$0\"; sleep 0.01; done")
            .arg(&file)
            .stdin(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let ticks = || std::fs::metadata(&file).map_or(0, |file| file.len());
    let goes_on = || {
        let (before, began) = (ticks(), Instant::now());
        while ticks() <= before {
            assert!(began.elapsed() < TEST_TIMEOUT, "nothing moves");
            thread::sleep(Duration::from_millis(5));
        }
    };
    goes_on();
    freeze(false).expect("what is not frozen goes on");
    freeze(true).unwrap();
    let before = ticks();
    thread::sleep(SILENCE);
    assert_eq!(ticks(), before, "it stands still");
    freeze(false).unwrap();
    goes_on();
    // A network is taken away with what is frozen in it.
    freeze(true).unwrap();
    assert!(laid.runtime.block_on(laid.state().freeze("sltb0-nobody", true)).is_err());
}

#[test]
fn nothing_of_a_network_is_left() {
    let laid = NetGuard::new(Quality::default());
    let (state, dir) = (laid.state().clone(), laid._dir.path().to_owned());
    assert_eq!(left(&state).len(), state.namespaces.len() + state.routers.len() + 1);
    assert!(dir.join("wan.sock").exists() && dir.join("wan.log").exists());
    assert!(state.wan.is_alive());
    drop(laid);
    assert_eq!(left(&state), [""; 0]);
    assert!(!dir.join("wan.sock").exists() && !state.wan.is_alive());
}

#[test]
fn leftovers_of_a_dead_testbed_are_removed_unless_a_testbed_names_them() {
    let laid = NetGuard::new(Quality::default());
    let (state, dir) = (laid.state().clone(), laid._dir.path().to_owned());
    let cluster = dir.join("cluster.json");
    std::fs::write(&cluster, serde_json::json!({ "net": { "prefix": &state.prefix } }).to_string()).unwrap();
    // This simulates a dead creator whose pid was reused.
    let mut said = read(&state).unwrap();
    let say = |said: &serde_json::Value| {
        // The write is atomic, because concurrent tests read the record.
        let new = format!("{}.new", record(&state));
        std::fs::write(&new, said.to_string()).unwrap();
        std::fs::rename(&new, record(&state)).unwrap();
    };
    said["layer"]["began"] = 1.into();
    say(&said);
    laid.runtime.block_on(starling_testbed::net::sweep()).unwrap();
    assert!(!left(&state).is_empty(), "a testbed names it");
    // The WAN emulator cannot be found by its pid.
    said["state"]["wan"] = serde_json::json!({ "pid": 0, "began": 0 });
    say(&said);
    std::fs::write(&cluster, "{}").unwrap();
    laid.runtime.block_on(starling_testbed::net::sweep()).unwrap();
    assert_eq!(left(&state), [""; 0], "nobody names it any more");
    assert!(!state.wan.is_alive(), "the WAN emulator is ended, too");
    // The next network may reuse the names, and removing the first one again must not affect it.
    let other = NetGuard::new(Quality::default());
    drop(laid);
    assert_eq!(left(other.state()).len(), other.state().namespaces.len() + other.state().routers.len() + 1);
}
