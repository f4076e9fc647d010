//! A worker process: its start, its messages, and the watch over it.

use std::{
    collections::{HashMap, HashSet},
    io,
    os::fd::OwnedFd,
    path::PathBuf,
    process::Stdio,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use starling_base::{
    clock::ticks,
    memory::{Lease, Use, budget},
    metrics::usage_percent,
    tasks::Tasks,
};
use starling_worker::{
    self as wire, COMPILED_BYTES_MAX, FRAME_BYTES_MAX, FromWorker, Id, PROTOCOL, ToWorker, receive,
};
use tokio::{
    net::UnixStream,
    process::{Child, Command},
    sync::{Notify, Semaphore, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{Language, call::Running, content::Content, metrics::Outcome, registry::Host};

pub type Channel = wire::Channel<ToWorker, Content>;

const START_TIMEOUT: Duration = Duration::from_secs(20);
const RESTART_PAUSE: Duration = Duration::from_millis(100);
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A script takes memory quickly, so a worker with calls is weighed this often.
const WEIGH_EVERY: Duration = Duration::from_millis(20);
/// A worker is busy once calls have waited for it at this many more weighings than not.
const BUSY_WEIGHINGS: u64 = 4;
/// A worker counts as this large until it is weighed.
const START_BYTES: u64 = 4 << 20;
/// No large worker may grow while the node uses this much of its limit.
const MEMORY_PERCENT_MAX: u64 = 90;
/// A silent worker is killed after this long, unless it only waits for a core.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// It may use this much CPU time in silence, beyond that of a call.
const SILENT_CPU_MS: u64 = 3_000;
const CONNECTIONS_MAX: usize = 512;
/// The id under which the start of a worker is awaited, like a load.
const START: Id = 0;

/// The workers of one service and language. Dropping it ends their processes.
pub struct Slot {
    service: String,
    language: Language,
    pub calls: Arc<Semaphore>,
    pub connections: Arc<Semaphore>,
    current: tokio::sync::Mutex<Option<(Arc<Worker>, Instant)>>,
    further: tokio::sync::Mutex<Vec<Weak<Further>>>,
    stop: CancellationToken,
    _stops: DropGuard,
}

/// A worker beside the first. Dropping it ends the process.
pub struct Further {
    pub worker: Arc<Worker>,
    pub programs: Mutex<HashSet<Id>>,
    _stops: DropGuard,
}

/// A load that a worker has yet to finish.
struct Load {
    done: oneshot::Sender<Result<Vec<u8>, String>>,
    /// What the worker has compiled, unless there was no room for it.
    compiled: Option<(Vec<u8>, Lease)>,
}

pub struct Worker {
    pub channel: Arc<Channel>,
    pub pid: u32,
    /// There is none once the process has ended.
    calls: Mutex<Option<HashMap<Id, Arc<Running>>>>,
    loads: Mutex<HashMap<Id, Load>>,
    /// The calls that began since it was last seen asleep. The others wait for something else than its thread.
    backlog: Mutex<HashSet<Id>>,
    busy_weighings: AtomicU64,
    pub seen_busy: Notify,
    silent_checks: AtomicU64,
    cpu_ms_max: AtomicU64,
    pub resident_bytes: AtomicU64,
    /// It was given work, or has sent a message.
    activity: Notify,
}

impl Slot {
    pub fn new(host: &Host, service: &str, language: Language) -> Self {
        let stop = host.parts.stop.child_token();
        Self {
            service: service.to_owned(),
            language,
            calls: Arc::new(Semaphore::new(host.parts.settings.calls_max)),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            current: Default::default(),
            further: Default::default(),
            _stops: stop.clone().drop_guard(),
            stop,
        }
    }

    /// Starts the first worker unless it runs. The budget does not refuse that, since the service would be down.
    pub async fn worker(&self, host: &Arc<Host>) -> Result<Arc<Worker>, String> {
        let mut current = self.current.lock().await;
        match &*current {
            Some((worker, _)) if !worker.channel.closed.is_cancelled() => return Ok(Arc::clone(worker)),
            Some((_, started)) => sleep_until(*started + RESTART_PAUSE).await,
            None => {}
        }
        let worker = self.start(host).await?;
        *current = Some((Arc::clone(&worker), Instant::now()));
        Ok(worker)
    }

    /// Takes a place for a program in a further worker that lacks it.
    pub async fn further(&self, host: &Arc<Host>, program: Id) -> Result<Arc<Further>, String> {
        let mut all = self.further.lock().await;
        all.retain(|known| known.upgrade().is_some_and(|known| !known.worker.channel.closed.is_cancelled()));
        if let Some(known) =
            all.iter().filter_map(Weak::upgrade).find(|known| known.programs.lock().insert(program))
        {
            return Ok(known);
        }
        let worker = self.start(host).await?;
        let _stops = worker.channel.closed.clone().drop_guard();
        let further = Arc::new(Further { worker, programs: Mutex::new([program].into()), _stops });
        all.push(Arc::downgrade(&further));
        Ok(further)
    }

    pub fn executable(&self, host: &Host) -> Option<PathBuf> {
        match self.language {
            // This path stays valid when an upgrade replaces the binary.
            Language::JavaScript => Some("/proc/self/exe".into()),
            Language::Wasm => host.parts.settings.wasm_program.clone().or_else(find_wasm),
        }
    }

    async fn start(&self, host: &Arc<Host>) -> Result<Arc<Worker>, String> {
        let lease = budget().charge(Use::Functions, START_BYTES);
        let (child, socket) = self.spawn(host)?;
        let (ready, is_ready) = oneshot::channel();
        let worker = Arc::new(Worker {
            channel: Channel::new(host.parts.tasks.clone(), self.stop.child_token()),
            pid: child.id().unwrap_or_default(),
            calls: Mutex::new(Some(HashMap::new())),
            loads: Mutex::new(HashMap::from([(START, Load { done: ready, compiled: None })])),
            backlog: Mutex::default(),
            busy_weighings: 0.into(),
            seen_busy: Notify::new(),
            silent_checks: 0.into(),
            cpu_ms_max: 0.into(),
            resident_bytes: 0.into(),
            activity: Notify::new(),
        });
        // A worker without a sandbox must end, also if this future is dropped.
        let unless_ready = worker.channel.closed.clone().drop_guard();
        host.parts.tasks.start(Arc::clone(&worker).run(
            Arc::clone(host),
            self.service.clone(),
            child,
            socket,
            lease,
        ));
        let started = timeout(START_TIMEOUT, is_ready).await.ok().and_then(Result::ok);
        started.unwrap_or_else(|| Err("the worker does not start".to_owned()))?;
        unless_ready.disarm();
        Ok(worker)
    }

    fn spawn(&self, host: &Host) -> Result<(Child, UnixStream), String> {
        let program = self.executable(host).ok_or(NO_WASM)?;
        let (name, arguments) = match self.language {
            Language::JavaScript => ("starling", &["functions", "worker"][..]),
            Language::Wasm => (WASM, &[][..]),
        };
        let spawn = || -> io::Result<_> {
            let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
            ours.set_nonblocking(true)?;
            let mut command = Command::new(&program);
            command
                .arg0(name)
                .args(arguments)
                .arg(&self.service)
                .env_clear()
                .env("TZ", "UTC0")
                .current_dir("/");
            // A signal from the terminal is for the node, which then drains.
            command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
            Ok((command.kill_on_drop(true).spawn()?, UnixStream::from_std(ours)?))
        };
        spawn().map_err(|error| format!("the worker {} cannot start: {error}", program.display()))
    }
}

const WASM: &str = "starling-wasm";
const NO_WASM: &str = "WebAssembly needs the program `starling-wasm` beside the node's binary: the package has it, and `testbed/build --wasm` builds it";

fn find_wasm() -> Option<PathBuf> {
    let beside = std::env::current_exe().ok().and_then(|exe| Some(exe.parent()?.to_owned()));
    let path = std::env::var_os("PATH").unwrap_or_default();
    beside
        .into_iter()
        .chain(std::env::split_paths(&path))
        .map(|dir| dir.join(WASM))
        .find(|file| file.is_file())
}

impl Worker {
    /// Returns the code that the worker has compiled, if `compiled` was of no use.
    pub async fn load(&self, id: Id, program: wire::Program, compiled: Bytes) -> Result<Vec<u8>, String> {
        let (done, is_loaded) = oneshot::channel();
        self.cpu_ms_max.fetch_max(program.cpu_ms, Relaxed);
        self.loads
            .lock()
            .insert(id, Load { done, compiled: Some((Vec::new(), budget().lease(Use::Functions))) });
        self.channel.send(&ToWorker::Load(id, Box::new(program), compiled));
        self.activity.notify_one();
        let loaded = self.channel.closed.run_until_cancelled(is_loaded).await.and_then(Result::ok);
        loaded.unwrap_or_else(|| Err("the worker has ended while it loaded the function".to_owned()))
    }

    pub fn backlog(&self) -> usize {
        self.backlog.lock().len()
    }

    pub fn is_busy(&self) -> bool {
        self.busy_weighings.load(Relaxed) >= BUSY_WEIGHINGS
    }

    pub fn begin(&self, running: Arc<Running>, call: Box<wire::Call>) {
        let mut calls = self.calls.lock();
        let Some(calls) = &mut *calls else { return abandon(&running, "it has just ended") };
        calls.insert(call.id, running);
        self.backlog.lock().insert(call.id);
        self.channel.send(&ToWorker::Call(call));
        self.activity.notify_one();
    }

    async fn run(
        self: Arc<Self>,
        host: Arc<Host>,
        service: String,
        mut child: Child,
        socket: UnixStream,
        mut lease: Lease,
    ) {
        let (reader, writer) = socket.into_split();
        host.workers.increment();
        let failure = tokio::select! {
            biased;
            () = self.channel.closed.cancelled() => None,
            why = receive(reader, FRAME_BYTES_MAX, |message| self.handle(&host, message)) => Some(why),
            error = self.channel.write(writer) => Some(error.to_string()),
            why = self.watch() => Some(why),
            why = self.weigh(&host, &mut lease) => Some(why),
        };
        self.channel.closed.cancel();
        // It may have ended by itself.
        let _ = child.start_kill();
        let why = failure.as_deref().unwrap_or("the node has stopped it");
        let calls = self.calls.lock().take();
        calls.into_iter().flatten().for_each(|(_, running)| abandon(&running, why));
        self.channel.close();
        self.loads.lock().clear();
        let status = child.wait().await.map_or_else(|error| error.to_string(), |status| status.to_string());
        host.workers.decrement();
        if let Some(why) = failure {
            host.worker_failures.increment();
            tracing::warn!(service, pid = self.pid, status, "a worker has ended: {why}");
        }
    }

    fn handle(&self, host: &Host, message: FromWorker) {
        self.silent_checks.store(0, Relaxed);
        self.activity.notify_one();
        let running = |id: Id| self.calls.lock().as_ref()?.get(&id).cloned();
        match message {
            FromWorker::Ready { protocol, sandbox } => self.loaded(START, admit(host, protocol, sandbox)),
            FromWorker::Loaded(id, loaded) => self.loaded(id, loaded),
            FromWorker::Compiled(id, chunk) => self.compiled(id, &chunk),
            FromWorker::Respond(id, response) if let Some(running) = running(id) => running.respond(response),
            FromWorker::Pass(id) if let Some(running) = running(id) => running.pass(),
            FromWorker::Failed(id, failure, why) if let Some(running) = running(id) => {
                running.failed(failure, &why)
            }
            FromWorker::Console(id, text) if let Some(running) = running(id) => running.print(&text),
            FromWorker::AbortFetch { call, id } if let Some(running) = running(call) => {
                running.abort_fetch(id)
            }
            FromWorker::Fetch { call, id, target, request } if let Some(running) = running(call) => {
                running.start_fetch(id, target, request);
            }
            FromWorker::Done { call, cpu_us } => {
                self.backlog.lock().remove(&call);
                let running = self.calls.lock().as_mut().and_then(|calls| calls.remove(&call));
                running.inspect(|running| running.finish(cpu_us));
            }
            FromWorker::Body(message) => self.channel.handle(message),
            _ => {}
        }
    }

    fn compiled(&self, id: Id, chunk: &[u8]) {
        if let Some(Load { compiled, .. }) = self.loads.lock().get_mut(&id) {
            compiled.take_if(|(code, lease)| {
                code.extend_from_slice(chunk);
                code.len() > COMPILED_BYTES_MAX || !lease.grow_to(code.len() as u64)
            });
        }
    }

    fn loaded(&self, id: Id, result: Result<(), String>) {
        if let Some(Load { done, compiled }) = self.loads.lock().remove(&id) {
            // The program may have been replaced meanwhile.
            let _ = done.send(result.map(|()| compiled.map(|(code, _)| code).unwrap_or_default()));
        }
    }

    /// Returns why the worker must end. It counts checks and not time, so a pause of the whole machine is no silence.
    async fn watch(&self) -> String {
        let mut checks = ticks(CHECK_EVERY);
        let mut cpu_ms_at_ping = 0;
        loop {
            checks.tick().await;
            let calls: Vec<_> = self.calls.lock().iter().flat_map(HashMap::values).cloned().collect();
            calls.iter().for_each(|running| running.check_time(Instant::now()));
            let silent_checks = self.silent_checks.fetch_add(1, Relaxed);
            if silent_checks == 4 {
                self.channel.send(&ToWorker::Ping);
                cpu_ms_at_ping = activity(self.pid).map_or(0, |(_, cpu_ms)| cpu_ms);
            }
            let cpu_ms_max = cpu_ms_at_ping + self.cpu_ms_max.load(Relaxed) + SILENT_CPU_MS;
            let is_starved =
                || activity(self.pid).is_some_and(|(is_runnable, cpu_ms)| is_runnable && cpu_ms < cpu_ms_max);
            if CHECK_EVERY * silent_checks as u32 > SILENCE_MAX && !is_starved() {
                return "it does not answer".to_owned();
            }
            if self.channel.unsent_bytes() > UNSENT_BYTES_MAX {
                return "it does not read its socket".to_owned();
            }
        }
    }

    fn note_state(&self, is_asleep: bool) {
        let (mut backlog, count) = (self.backlog.lock(), self.busy_weighings.load(Relaxed));
        if is_asleep {
            backlog.clear();
        }
        let count = if backlog.len() > 1 { count + 1 } else { count.saturating_sub(1) };
        self.busy_weighings.store(count.min(2 * BUSY_WEIGHINGS), Relaxed);
        if self.is_busy() {
            self.seen_busy.notify_waiters();
        }
    }

    /// Keeps the lease at the worker's size, and returns why the worker must end.
    async fn weigh(&self, host: &Host, lease: &mut Lease) -> String {
        let (budget, bytes_max) = (budget(), host.parts.settings.worker_bytes_max);
        loop {
            let is_idle = self.loads.lock().is_empty() && self.calls.lock().iter().all(HashMap::is_empty);
            if is_idle {
                self.busy_weighings.store(0, Relaxed);
                self.activity.notified().await;
            }
            sleep(WEIGH_EVERY).await;
            let (bytes, is_asleep) = size_and_state(self.pid).unwrap_or((0, true));
            self.note_state(is_asleep);
            let has_grown = self.resident_bytes.swap(bytes, Relaxed) < bytes;
            lease.set(bytes);
            if bytes > bytes_max {
                return format!("it uses {bytes} bytes, and `functions.worker_bytes_max` is {bytes_max}");
            }
            // A worker cannot wait for room, so it may overdraw a little until other work returns its memory.
            let (of_all, slack) = (budget.used_bytes(Use::Functions), budget.room_bytes() / 8);
            let is_overdrawn = of_all > budget.allowed_bytes(Use::Functions) + slack;
            // What the node has just freed is still with its allocator, where no other process can use it.
            let is_at_limit = || bytes > slack && usage_percent().0 >= MEMORY_PERCENT_MAX;
            if has_grown && bytes * host.workers.get() >= of_all && (is_overdrawn || is_at_limit()) {
                budget.note_refusal(Use::Functions);
                // No other worker must end for the same lack.
                lease.set(0);
                return format!("it uses {bytes} bytes, for which the node's memory budget has no room");
            }
        }
    }
}

/// More than the code of several functions, and a chunk for each call.
const UNSENT_BYTES_MAX: usize = 512 << 20;

fn admit(host: &Host, protocol: u32, sandbox: Result<(), String>) -> Result<(), String> {
    match sandbox {
        _ if protocol != PROTOCOL => Err("the worker is of another release: restart the node".to_owned()),
        Ok(()) => Ok(()),
        Err(why) if host.parts.settings.allow_unsandboxed => {
            tracing::warn!(why, "functions run without a sandbox");
            Ok(())
        }
        Err(why) => Err(format!(
            "the kernel offers no sandbox ({why}): allow the system call `seccomp`, or set `functions.allow_unsandboxed`"
        )),
    }
}

fn abandon(running: &Running, why: &str) {
    // A client that tries again must find its place free.
    running.release_permit();
    running.fail(Outcome::Unavailable, false, &format!("the worker has ended: {why}"));
    running.finish(0);
}

/// Its resident bytes without the pages of its program, which it shares with the node, and whether its main thread sleeps.
fn size_and_state(pid: u32) -> Option<(u64, bool)> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = |name| status.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok();
    Some(((kib("RssAnon:")? + kib("RssShmem:")?) << 10, status.contains("State:\tS")))
}

/// Whether its main thread is runnable, and the CPU time of that thread, which the kernel counts in hundredths of a second.
fn activity(pid: u32) -> Option<(bool, u64)> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/stat")).ok()?;
    let fields: Vec<_> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let ticks = |index: usize| fields.get(index)?.parse::<u64>().ok();
    Some((fields[0] == "R", 10 * (ticks(11)? + ticks(12)?)))
}
