//! The clients of one provider run on their own thread in its namespace. They request all addresses in turn in an open
//! loop, and some keep a connection open to each.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::Duration,
};

use anyhow::{Context, Result, anyhow};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    failover::Sample,
    probe::{self, Kept, Request},
};
use crate::{
    chaos::clients::Clock,
    net::{anycast::Provider, inside},
};

pub const HTTP_PORT: u16 = 80;
/// The limit on requests in flight. It suffices even if all of them time out.
const UNDER_WAY_MAX: usize = 2_048;
/// The limit on buffered samples. A round collects them long before it is reached.
const SEEN_MAX: usize = 2_000_000;
/// The interval between requests on a persistent connection.
const KEPT_EVERY: Duration = Duration::from_millis(50);
/// The delay before a broken persistent connection is reopened.
const KEPT_PAUSE: Duration = Duration::from_millis(20);
/// Requests that a stall of the machine delays by more than this are skipped and counted.
const LATE_MAX: Duration = Duration::from_millis(250);

#[derive(Clone, Debug)]
pub struct Workload {
    /// Requests in a second, over all addresses.
    pub per_s: u32,
    pub host: String,
    pub target: String,
    /// Connections that are kept, to each address.
    pub kept: usize,
    /// The timeout of one request.
    pub time_limit: Duration,
}

/// The clients of one provider. They stop when this is dropped.
pub struct Clients {
    inner: Arc<Inner>,
    workload: watch::Sender<Workload>,
    thread: Option<JoinHandle<Result<()>>>,
}

struct Inner {
    provider: u8,
    vips: Vec<IpAddr>,
    names: Arc<Vec<String>>,
    clock: Clock,
    seen: Mutex<Vec<Sample>>,
    /// The send time and sequence number of each request in flight.
    under_way: Mutex<BTreeSet<(u64, u64)>>,
    resets: AtomicU64,
    kept: AtomicU64,
    omitted: AtomicU64,
    stop: CancellationToken,
}

impl Clients {
    pub fn start(
        number: u8,
        provider: &Provider,
        vips: Vec<IpAddr>,
        names: Arc<Vec<String>>,
        clock: Clock,
        workload: Workload,
    ) -> Result<Self> {
        let inner = Arc::new(Inner {
            provider: number,
            vips,
            names,
            clock,
            seen: Mutex::default(),
            under_way: Mutex::default(),
            resets: AtomicU64::new(0),
            kept: AtomicU64::new(0),
            omitted: AtomicU64::new(0),
            stop: CancellationToken::new(),
        });
        let (workload, asked) = watch::channel(workload);
        let (namespace, own) = (provider.clients.clone(), Arc::clone(&inner));
        let run = move || {
            inside(&namespace, || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(own.stop.clone().run_until_cancelled(run(&own, asked)));
                anyhow::Ok(())
            })?
        };
        let named = std::thread::Builder::new().name(format!("clients-{number}"));
        let thread = named.spawn(run).context("clients")?;
        Ok(Self { inner, workload, thread: Some(thread) })
    }

    /// Changes the workload.
    pub fn ask(&self, change: impl FnOnce(&mut Workload)) {
        self.workload.send_modify(change);
    }

    /// Takes the samples recorded since the last call. It fails if the clients have stopped.
    pub fn take(&self) -> Result<Vec<Sample>> {
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            return Err(anyhow!("the clients behind provider {} have ended", self.inner.provider));
        }
        Ok(std::mem::take(&mut self.inner.seen.lock()))
    }

    /// Whether all requests sent before this time have finished.
    pub fn is_over(&self, before_us: u64) -> bool {
        self.inner.under_way.lock().first().is_none_or(|(sent_us, _)| *sent_us >= before_us)
    }

    /// The number of persistent connections that broke since the last call.
    pub fn resets(&self) -> u64 {
        self.inner.resets.swap(0, Relaxed)
    }

    /// The number of open persistent connections.
    pub fn kept(&self) -> u64 {
        self.inner.kept.load(Relaxed)
    }

    /// The number of requests skipped because of a stall since the last call.
    pub fn omitted(&self) -> u64 {
        self.inner.omitted.swap(0, Relaxed)
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.inner.stop.cancel();
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join)
            && !std::thread::panicking()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

async fn run(inner: &Arc<Inner>, mut asked: watch::Receiver<Workload>) {
    loop {
        let workload = asked.borrow_and_update().clone();
        tokio::select! {
            () = all(inner, &workload) => {}
            changed = asked.changed() => if changed.is_err() { return },
        }
    }
}

/// Runs the workload until it is dropped, which cancels the requests in flight.
async fn all(inner: &Arc<Inner>, workload: &Workload) {
    let mut tasks = JoinSet::new();
    let request = Arc::new(Request::new(&workload.host, &workload.target, true));
    for vip in inner.vips.iter().flat_map(|vip| std::iter::repeat_n(*vip, workload.kept)) {
        let to = SocketAddr::new(vip, HTTP_PORT);
        tasks.spawn(keep(Arc::clone(inner), to, Arc::clone(&request), workload.time_limit));
    }
    if workload.per_s == 0 {
        return std::future::pending().await;
    }
    let gap = Duration::from_secs(1) / workload.per_s;
    let request = Arc::new(Request::new(&workload.host, &workload.target, false));
    let room = Arc::new(Semaphore::new(UNDER_WAY_MAX));
    let mut due = Instant::now();
    let time_limit = workload.time_limit;
    // The requests of the previous workload were cancelled.
    inner.under_way.lock().clear();
    for (number, vip) in (0..).zip((0..inner.vips.len()).cycle()) {
        sleep_until(due).await;
        due += gap;
        let late = due.elapsed();
        if late > LATE_MAX {
            let omitted = late.as_nanos() / gap.as_nanos().max(1);
            inner.omitted.fetch_add(u64::try_from(omitted).unwrap_or(u64::MAX), Relaxed);
            due = Instant::now();
        }
        while tasks.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
            inner.omitted.fetch_add(1, Relaxed);
            continue;
        };
        let (inner, request) = (Arc::clone(inner), Arc::clone(&request));
        tasks.spawn(async move {
            let sent_us = inner.clock.now_us();
            inner.under_way.lock().insert((sent_us, number));
            let to = SocketAddr::new(inner.vips[vip], HTTP_PORT);
            let outcome = probe::ask(to, &request, &inner.names, time_limit).await;
            let done_us = inner.clock.now_us();
            let vip = u8::try_from(vip).unwrap_or(u8::MAX);
            inner.saw(Sample { sent_us, done_us, provider: inner.provider, vip, outcome });
            inner.under_way.lock().remove(&(sent_us, number));
            drop(permit);
        });
    }
}

/// Uses one persistent connection, and reopens it when it ends.
async fn keep(inner: Arc<Inner>, to: SocketAddr, request: Arc<Request>, time_limit: Duration) {
    loop {
        if let Ok(Ok(mut stream)) = tokio::time::timeout(time_limit, probe::connect(to)).await {
            let _counted = Counted::new(&inner);
            loop {
                match probe::on(&mut stream, &request, &inner.names, time_limit).await {
                    Kept::Open => sleep(KEPT_EVERY).await,
                    Kept::Closed => break,
                    Kept::Broken => {
                        inner.resets.fetch_add(1, Relaxed);
                        break;
                    }
                }
            }
        }
        sleep(KEPT_PAUSE).await;
    }
}

struct Counted<'a>(&'a Inner);

impl<'a> Counted<'a> {
    fn new(inner: &'a Inner) -> Self {
        inner.kept.fetch_add(1, Relaxed);
        Self(inner)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.kept.fetch_sub(1, Relaxed);
    }
}

impl Inner {
    fn saw(&self, seen: Sample) {
        let mut all = self.seen.lock();
        if all.len() < SEEN_MAX {
            all.push(seen);
        } else {
            self.omitted.fetch_add(1, Relaxed);
        }
    }
}
