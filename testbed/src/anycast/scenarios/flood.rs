//! Floods of SYNs and stray ACKs, and of connections from banned addresses, while visitors are served.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::{AGREED, Place, places};
use crate::{
    anycast::{
        Fixture, Report,
        fixture::{KEPT, Trial},
        flood::{self, ACK, SYN, Segment},
        report::losses,
    },
    net::{
        self,
        anycast::{
            Provider,
            counters::{self, Counts},
        },
    },
};

/// Half of a flood's segments are SYNs, and half are ACKs.
const SEGMENTS: usize = 80_000;
const SEGMENTS_PER_S: u32 = 10_000;
/// The default of `flows.search_rate`.
const USUAL_BUDGET: u64 = 1 << 20;
/// A `flows.search_rate` that the flood exhausts.
const SMALL_BUDGET: u64 = 32 << 10;
const BANNED: usize = 10_000;
/// So many neighbours of banned addresses show that the counters work, and that the ban is no wider than its list.
const NEIGHBOURS: usize = 100;
const LIST: &str = "banned";
const BAN_TIMEOUT: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(100);
const QUIET: Duration = Duration::from_secs(1);
const QUIET_TIMEOUT: Duration = Duration::from_secs(30);
const SYN_COOKIES: &str = "ipv4/tcp_syncookies";

/// The PoP under the flood, and the provider that it comes from.
struct Flooded<'a> {
    fixture: &'a Fixture,
    provider: &'a Provider,
    place: Place,
    /// The namespaces of all nodes.
    namespaces: Vec<String>,
}

pub async fn play(fixture: &Fixture, report: &mut Report) -> Result<()> {
    let place = places(fixture).into_iter().next().context("a provider")?;
    let provider = &fixture.anycast().providers[usize::from(place.number)];
    let namespaces = fixture.cluster().state().nodes.into_iter().filter_map(|node| node.namespace).collect();
    let flooded = Flooded { fixture, provider, place, namespaces };

    // With 2, every handshake has a cookie, as it has while a listener's queue is full.
    flooded.namespaces.iter().try_for_each(|namespace| net::set(namespace, SYN_COOKIES, "2"))?;
    // A restart moves persistent connections, whose packets would count as traffic that the flood has caused.
    keep_connections(fixture, 0);
    let played = flooded.all(report).await;
    for namespace in &flooded.namespaces {
        net::set(namespace, SYN_COOKIES, "1")?;
        counters::remove(namespace)?;
    }
    flooded.restart_with(&toml::Table::new()).await?;
    keep_connections(fixture, KEPT);
    played
}

fn keep_connections(fixture: &Fixture, count: usize) {
    for (number, _) in fixture.providers() {
        fixture.clients(number).ask(|workload| workload.kept = count);
    }
}

impl Flooded<'_> {
    async fn all(&self, report: &mut Report) -> Result<()> {
        self.strays("by default", USUAL_BUDGET, report).await?;

        self.restart_with(&toml::toml! { flows.enabled = false }).await?;
        self.strays("with `flows` off", 0, report).await?;

        let search_rate = format!("{SMALL_BUDGET}B");
        let changes = toml::toml! {
            [flows]
            search_rate = search_rate
            drop_list = LIST
        };
        self.restart_with(&changes).await?;
        self.strays("with a small budget", SMALL_BUDGET, report).await?;

        self.banned(report).await?;
        self.fixture.starling(&self.place.nodes[0], &["lists", "delete", LIST]).await
    }

    async fn restart_with(&self, changes: &toml::Table) -> Result<()> {
        for node in &self.place.nodes {
            self.fixture.cluster().configure(node, changes)?;
            self.fixture.cluster().hand_over(node).await?;
            self.fixture.wait_healthy().await?;
        }
        Ok(())
    }

    /// Floods with segments of no connection. Each flooded node may cause `budget` bytes per second between nodes.
    async fn strays(&self, what: &str, budget: u64, report: &mut Report) -> Result<()> {
        let vips = self.fixture.anycast().vips();
        let segment = |number: usize| Segment {
            vip: vips[number / 2 % vips.len()],
            source: number as u16,
            flags: if number.is_multiple_of(2) { SYN } else { ACK },
        };
        self.await_quiet().await?;
        let cookies_before = self.cookies_accepted()?;
        let Sent { trial, bytes, lasted, counts } = self.send((0..SEGMENTS).map(segment).collect()).await?;
        let cookies = self.cookies_accepted()? - cookies_before;

        let what = format!("{} flooded {what}", self.place.pop);
        let Counts { crowd_packets, passed_bytes } = counts;
        // A node may spend the budget of one second at once.
        let allowed = (budget as f64 * (lasted.as_secs_f64() + 1.0)) as u64 * self.place.nodes.len() as u64;
        report.lines.push(format!(
            "{what}: {SEGMENTS} segments with {bytes} bytes in {lasted:.1?} caused {passed_bytes} bytes between nodes (budget \
             {allowed}); {crowd_packets} reached sockets, and {cookies} visitors connected by a cookie"
        ));
        judge_visitors(&what, trial, report);
        if cookies == 0 || crowd_packets == 0 {
            report
                .problems
                .push(format!("{what}: the flood or the cookies had no effect, so nothing is shown"));
        }
        if passed_bytes > allowed {
            report
                .problems
                .push(format!("{what}: {passed_bytes} bytes between nodes exceed the budget of {allowed}"));
        }
        if passed_bytes >= bytes {
            report.problems.push(format!("{what}: its {bytes} bytes became {passed_bytes} between nodes"));
        }
        Ok(())
    }

    /// A node pings another for some seconds after it has passed a packet there, as a restart makes it do.
    async fn await_quiet(&self) -> Result<()> {
        let began = Instant::now();
        loop {
            self.start_counters()?;
            sleep(QUIET).await;
            let passed_bytes = self.read_counters()?.passed_bytes;
            if passed_bytes == 0 {
                return Ok(());
            }
            ensure!(
                began.elapsed() < QUIET_TIMEOUT,
                "without a flood, nodes still pass {passed_bytes} bytes in {QUIET:?}"
            );
        }
    }

    fn start_counters(&self) -> Result<()> {
        let families = self.fixture.anycast().vip_of_each_family();
        let crowds: Vec<_> = families.into_iter().map(|vip| self.provider.crowd_of(vip)).collect();
        self.namespaces.iter().try_for_each(|namespace| counters::start(namespace, &crowds))
    }

    fn read_counters(&self) -> Result<Counts> {
        self.namespaces.iter().map(|namespace| counters::read(namespace)).sum()
    }

    /// Bans addresses, and lets each of them and some of their neighbours begin a connection.
    async fn banned(&self, report: &mut Report) -> Result<()> {
        let vips = self.fixture.anycast().vips();
        let syn = |number: usize, source: usize| Segment {
            vip: vips[number % vips.len()],
            source: source as u16,
            flags: SYN,
        };
        // Banned sources have gaps between them, so that no two merge into one network.
        let banned: Vec<Segment> = (0..BANNED).map(|number| syn(number, 2 * number)).collect();
        let neighbours = (0..NEIGHBOURS).map(|number| syn(number, 2 * number + 1)).collect();
        self.ban(&banned).await?;

        let dropped_before = self.metric("starling_flows_banned_packets_total").await?.iter().sum::<f64>();
        let Sent { trial, counts, .. } = self.send(banned).await?;
        let dropped =
            self.metric("starling_flows_banned_packets_total").await?.iter().sum::<f64>() - dropped_before;
        let of_banned = counts.crowd_packets;
        let of_neighbours = self.send(neighbours).await?.counts.crowd_packets;

        let what = format!("{} flooded by banned addresses", self.place.pop);
        report.lines.push(format!(
            "{what}: {of_banned} of {BANNED} SYNs reached sockets, and the nodes count {dropped} as dropped; {of_neighbours} of \
             {NEIGHBOURS} from their neighbours did"
        ));
        judge_visitors(&what, trial, report);
        if of_banned > 0 {
            report.problems.push(format!("{what}: {of_banned} SYNs reached sockets, and none may"));
        }
        if of_neighbours != NEIGHBOURS as u64 {
            report
                .problems
                .push(format!("{what}: {of_neighbours} of {NEIGHBOURS} SYNs from other addresses arrived"));
        }
        Ok(())
    }

    /// Lists the sources of these segments, and waits until each flooded node's kernel has them.
    async fn ban(&self, segments: &[Segment]) -> Result<()> {
        let file = self.fixture.cluster().dir().join("banned.txt");
        let lines: String =
            segments.iter().map(|segment| format!("{}\n", segment.source(self.provider))).collect();
        fs::write(&file, lines).with_context(|| format!("cannot write {}", file.display()))?;
        let add = ["lists", "add", LIST, "--file", &file.to_string_lossy()];
        self.fixture.starling(&self.place.nodes[0], &add).await?;

        let began = Instant::now();
        loop {
            let entries = self.metric("starling_flows_banned_networks").await?;
            if entries.iter().all(|entries| *entries >= segments.len() as f64) {
                return Ok(());
            }
            ensure!(
                began.elapsed() < BAN_TIMEOUT,
                "after {BAN_TIMEOUT:?} the kernels have {entries:?} banned networks"
            );
            sleep(STEP).await;
        }
    }

    /// Sends segments while the clients are observed, and counts packets at all nodes.
    async fn send(&self, segments: Vec<Segment>) -> Result<Sent> {
        self.start_counters()?;
        let (mut bytes, mut lasted) = (0, Duration::ZERO);
        let sending = async {
            let began = Instant::now();
            bytes = flood::send(self.provider, segments, SEGMENTS_PER_S).await?;
            lasted = began.elapsed();
            Ok(())
        };
        let trial = self.fixture.watch(&[], None, AGREED, sending).await?;
        Ok(Sent { trial, bytes, lasted, counts: self.read_counters()? })
    }

    fn cookies_accepted(&self) -> Result<u64> {
        let of = |node: &String| counters::cookies_accepted(&self.fixture.namespace(node)?);
        self.place.nodes.iter().map(of).sum()
    }

    /// A metric of each flooded node.
    async fn metric(&self, name: &str) -> Result<Vec<f64>> {
        let mut values = Vec::new();
        for node in &self.place.nodes {
            values.push(self.fixture.cluster().admin(node)?.metric(name).await?);
        }
        Ok(values)
    }
}

/// One flood and its effects.
struct Sent {
    trial: Trial,
    bytes: u64,
    lasted: Duration,
    counts: Counts,
}

/// Every visitor must be served at the first attempt.
fn judge_visitors(what: &str, trial: Trial, report: &mut Report) {
    let (again, took_us) = (trial.failover.again, &trial.failover.took_us);
    let ms = |percent: usize| took_us.get(took_us.len() * percent / 100).map_or(0.0, |us| *us as f64 / 1e3);
    let times =
        format!("requests took {:.1} ms at the median and {:.1} ms at the 99th percentile", ms(50), ms(99));
    report.check_baseline(what, &trial);
    let trials = [trial];
    report.lines.push(format!("{what}: {times}; {}", losses(&trials)));
    report.lossless(what, &trials);
    if again > 0 {
        report.problems.push(format!("{what}: {again} connections of visitors were reset"));
    }
}
