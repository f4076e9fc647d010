//! The functions of this node. It follows the catalog, and tells the edge which requests they take.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::Hash,
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use starling_api::functions::{NodeStatus, Status};
use starling_base::{
    clock::{Clock, unix_ms},
    metrics::Counter,
    problem::Problem,
    records::{Follower, Records},
    tasks::spawn_blocking,
};
use starling_bucket::{Bucket, Buckets, FUNCTIONS_SUFFIX};
use starling_edge::{Edge, function};
use starling_proto::purge::{Catalog, kinds::Reader};
use starling_rules::Condition;
use starling_store::Store;
use tokio::{
    sync::{Notify, OnceCell},
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    Language, Namespace, Options, Settings, Usage, assets,
    code::Files,
    metrics::Counters,
    outbound::Outbound,
    program::{Code, Program, ProgramParts},
    record::{Definition, KIND, StoredOptions, bucket_name, bucket_settings},
    store::{self, Values},
    worker::Slot,
};

/// One node deletes expired keys and unused code this often, once they have been so for as long.
const SWEEP_EVERY: Duration = Duration::from_secs(3_600);

/// A function that never finishes loading keeps a node unready for this long.
const READY_TIMEOUT_MS: u64 = 150_000;

/// A cheap handle.
#[derive(Clone)]
pub struct Functions(pub(crate) Arc<Inner>);

pub struct Parts {
    pub settings: Settings,
    pub pop: String,
    pub store: Store,
    pub buckets: Buckets,
    pub records: Records,
    pub clock: Clock,
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

pub struct Inner {
    pub host: Arc<Host>,
    pub edge: Edge,
    follower: Follower,
    table: Mutex<Table>,
    programs: Interned<blake3::Hash, Program>,
    slots: Interned<(String, Language), Slot>,
    counters: Interned<String, Counters>,
    last_program: AtomicU64,
    /// Changes from this node follow each other, since each builds on the record.
    pub writing: tokio::sync::Mutex<()>,
}

/// What programs and calls need of the node.
pub struct Host {
    pub parts: Parts,
    /// Each running call holds a token.
    pub calls: TaskTracker,
    /// Notified when a load has ended.
    pub loads: Notify,
    pub workers: Counter,
    pub worker_failures: Counter,
    pub assets: assets::Memory,
    pub compiled_loads: Counter,
    pub compiled_dir: Option<PathBuf>,
    values: Arc<Values>,
    outbound: OnceCell<Outbound>,
    directory: starling_origin::reach::Directory,
}

#[derive(Default)]
struct Table {
    /// By the key of the record.
    functions: BTreeMap<String, Deployed>,
}

/// They differ until the wanted version is loaded.
struct Deployed {
    serving: Selected,
    wanted: Selected,
}

#[derive(Clone)]
struct Selected {
    number: u64,
    when: Option<Condition>,
    program: Arc<Program>,
}

/// Equal keys share one value while it lives.
struct Interned<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl Functions {
    /// Keeps compiled code in `compiled_dir`. The edge knows all functions when this returns, so that no request passes one
    /// that would refuse it.
    pub fn with_dir(parts: Parts, edge: Edge, compiled_dir: Option<PathBuf>) -> Self {
        let follower = Follower::new(Reader::Functions);
        parts.records.register(&follower);
        let (calls, loads, workers, worker_failures, compiled_loads, values, outbound) = Default::default();
        let host = Arc::new(Host {
            parts,
            calls,
            loads,
            workers,
            worker_failures,
            compiled_loads,
            compiled_dir,
            assets: assets::Memory::default(),
            values,
            outbound,
            directory: edge.current_services().directory().clone(),
        });
        let (table, programs, slots, counters, last_program, writing) = Default::default();
        let functions = Self(Arc::new(Inner {
            host,
            edge,
            follower,
            table,
            programs,
            slots,
            counters,
            last_program,
            writing,
        }));
        functions.catch_up();
        functions
    }

    /// Runs until it is dropped. The node whose `rank` is 0 sweeps.
    pub fn run(
        self,
        rank: Box<dyn Fn() -> usize + Send + Sync>,
    ) -> futures_util::future::BoxFuture<'static, ()> {
        Box::pin(async move { _ = tokio::join!(self.follow(), self.sweep(&rank)) })
    }

    /// Gives the calls that go on after their response some time to end. Call it after the last request.
    pub async fn drain(&self, limit: Duration) {
        self.0.host.calls.close();
        if timeout(limit, self.0.host.calls.wait()).await.is_err() {
            tracing::warn!(calls = self.0.host.calls.len(), "the shutdown cancelled running functions");
        }
        // The edge and the functions refer to each other.
        self.0.edge.replace_functions(function::Functions::new());
    }

    /// Whether requests see all functions that the catalog has.
    pub fn is_current(&self) -> bool {
        self.0.follower.is_at(&self.catalog())
    }

    /// Whether each function of a node that starts has been loaded, or has failed to.
    pub fn is_ready(&self) -> bool {
        self.0.host.parts.clock.up_ms() > READY_TIMEOUT_MS
            || self.serving().iter().all(|program| program.progress.is_settled.load(Relaxed))
    }

    pub fn is_empty(&self) -> bool {
        self.0.table.lock().functions.is_empty()
    }

    /// The functions as the catalog has them, without what the nodes report.
    pub fn list(&self) -> Vec<Status> {
        let catalog = self.catalog();
        let status = |key: &str| {
            let (Definition { current, versions, secrets }, (service, name)) =
                (Definition::of(&catalog, key)?.unwrap_or_default(), key.split_once('/')?);
            let (service, name, secrets) =
                (service.to_owned(), name.to_owned(), secrets.into_keys().collect());
            Some(Status {
                service,
                name,
                version: current,
                versions: versions
                    .into_iter()
                    .map(|mut version| {
                        version.options.hide_default();
                        version
                    })
                    .collect(),
                secrets,
                usage: Usage::default(),
                nodes: BTreeMap::new(),
            })
        };
        let mut all: Vec<_> = catalog.records(KIND).filter_map(|record| status(&record.key)).collect();
        all.sort_by(|one, other| (&one.service, &one.name).cmp(&(&other.service, &other.name)));
        all
    }

    /// This node's functions by `SERVICE/NAME`. With a key it reports only that one, and waits a while until that is loaded.
    pub async fn report(&self, key: Option<&str>, limit: Duration) -> BTreeMap<String, NodeStatus> {
        self.catch_up();
        let wanted = || Some(Arc::clone(&self.0.table.lock().functions.get(key?)?.wanted.program));
        let deadline = Instant::now() + limit;
        while let Some(program) = wanted() {
            // The report has the outcome.
            let _ = program.loaded_within(deadline.saturating_duration_since(Instant::now())).await;
            self.catch_up();
            if Instant::now() >= deadline || wanted().is_some_and(|now| Arc::ptr_eq(&now, &program)) {
                break;
            }
        }
        let table = self.0.table.lock();
        let reported = table.functions.iter().filter(|(known, _)| key.is_none_or(|key| key == *known));
        reported.map(|(key, deployed)| (key.clone(), deployed.status())).collect()
    }

    /// Lines for `problems` in the status.
    pub fn problems(&self) -> Vec<String> {
        Problem::lines(self.diagnosis())
    }

    #[doc(hidden)]
    pub fn diagnosis(&self) -> Vec<Problem> {
        let problem = |(key, deployed): (&String, &Deployed)| {
            let why = deployed.wanted.program.state()?.err()?;
            let (service, _) = key.split_once('/')?;
            let text =
                format!("version {} of the function {key} does not run: {why}", deployed.wanted.number);
            let remedy = "see `starling functions`; set a corrected version, or roll back";
            let problem = Problem::warning("FunctionFailing", text, remedy).about("service", service);
            Some(problem.terse().quoting("a function does not run"))
        };
        self.0.table.lock().functions.iter().filter_map(problem).collect()
    }

    pub fn namespace(&self, service: &str, name: &str) -> Namespace {
        self.0.host.namespace(service, name)
    }

    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.0.host.parts.records.catalog()
    }

    pub(crate) fn serving(&self) -> Vec<Arc<Program>> {
        self.0.table.lock().functions.values().map(|deployed| Arc::clone(&deployed.serving.program)).collect()
    }

    /// A version that was loaded for its check is not loaded again.
    pub(crate) fn program(
        &self,
        key: &str,
        options: &Options,
        secrets: &BTreeMap<String, String>,
        code: Code,
    ) -> Arc<Program> {
        let (inner, (service, name)) = (&self.0, key.split_once('/').unwrap_or_default());
        let identity = blake3::hash(serde_json::json!([key, options, secrets]).to_string().as_bytes());
        let language = options.language;
        if matches!(code, Code::Given(_)) {
            // The known one may lack just this code.
            let has_failed = |known: &Weak<Program>| {
                known.upgrade().and_then(|known| known.state()).is_some_and(|state| state.is_err())
            };
            inner.programs.0.lock().retain(|known, program| *known != identity || !has_failed(program));
        }
        inner.programs.get(identity, || {
            let parts = ProgramParts {
                id: inner.last_program.fetch_add(1, Relaxed) + 1,
                service: service.to_owned(),
                name: name.to_owned(),
                options: options.clone(),
                secrets: secrets.clone(),
                counters: inner.counters.get(key.to_owned(), Counters::default),
                slot: inner
                    .slots
                    .get((service.to_owned(), language), || Slot::new(&inner.host, service, language)),
                host: Arc::clone(&inner.host),
                site: OnceCell::new(),
            };
            Program::new(parts, code)
        })
    }

    async fn follow(&self) {
        let (mut catalog, mut known) = (self.0.host.parts.records.watch(), Vec::new());
        loop {
            let loaded = self.0.host.loads.notified();
            self.catch_up();
            let problems = self.problems();
            problems
                .iter()
                .filter(|problem| !known.contains(*problem))
                .for_each(|problem| tracing::error!("{problem}"));
            known = problems;
            tokio::select! {
                () = loaded => {}
                changed = catalog.changed() => if changed.is_err() { return },
            }
        }
    }

    fn catch_up(&self) {
        let table = &mut *self.0.table.lock();
        let (earlier, catalog) = (self.0.follower.settled(), &self.catalog());
        let changed = catalog.changed_records(&earlier, KIND);
        for key in &changed {
            let serving = table.functions.remove(*key).map(|deployed| deployed.serving);
            if let Some(wanted) = Definition::of(catalog, key).map(|definition| self.select(key, definition))
            {
                let serving = serving.filter(Selected::is_loaded).unwrap_or_else(|| wanted.clone());
                table.functions.insert((*key).to_owned(), Deployed { serving, wanted });
            }
        }
        let mut has_changed = !changed.is_empty();
        for Deployed { serving, wanted } in table.functions.values_mut() {
            if serving.number != wanted.number || !Arc::ptr_eq(&serving.program, &wanted.program) {
                has_changed |= wanted.is_loaded().then(|| serving.clone_from(wanted)).is_some();
            }
        }
        if has_changed {
            let mut selected = function::Functions::new();
            for Selected { when, program, .. } in
                table.functions.values().map(|deployed| deployed.serving.clone())
            {
                selected.entry(program.parts.service.clone()).or_default().push((when, program));
            }
            selected.values_mut().for_each(|functions| functions.sort_by_key(|(when, _)| when.is_none()));
            if !selected.is_empty() && self.0.host.parts.settings.gateway.is_none() {
                self.0.host.directory.prepare();
            }
            self.0.edge.replace_functions(selected);
        }
        self.0.follower.settle(Arc::clone(catalog));
    }

    /// A function that this release cannot read takes all requests, and fails.
    fn select(&self, key: &str, definition: Result<Definition, String>) -> Selected {
        let usable = definition.and_then(|definition| {
            let options = definition.options().cloned().unwrap_or_default();
            let when = options.when.as_deref().map(str::parse).transpose()?;
            Ok(Selected {
                number: definition.current,
                when,
                program: self.program(key, &options, &definition.secrets, Code::Stored),
            })
        });
        usable.unwrap_or_else(|why| {
            let program = self.program(key, &Options::default(), &BTreeMap::new(), Code::Unusable(why));
            Selected { number: 0, when: None, program }
        })
    }

    async fn sweep(&self, rank: &(dyn Fn() -> usize + Sync)) {
        let (host, mut unused) = (&self.0.host, BTreeMap::<String, Files>::new());
        loop {
            sleep(SWEEP_EVERY).await;
            let mut earlier = std::mem::take(&mut unused);
            for bucket in if rank() == 0 { host.parts.buckets.names() } else { Vec::new() } {
                let Some(service) = bucket.strip_suffix(FUNCTIONS_SUFFIX) else { continue };
                // Repair reports a bucket that cannot be read.
                let now = host.unused_code(service).await.unwrap_or_default();
                host.delete_code(service, &now & &earlier.remove(&bucket).unwrap_or_default()).await;
                unused.insert(bucket, now);
            }
            let with_stores = self
                .serving()
                .into_iter()
                .filter(|program| rank() == 0 && !program.parts.options.kv.is_empty());
            for service in with_stores.map(|program| program.parts.service.clone()).collect::<BTreeSet<_>>() {
                let before = unix_ms() / 1_000 - SWEEP_EVERY.as_secs();
                if let Err(error) = store::sweep(&self.0.host.bucket(&service), before).await {
                    tracing::warn!(service, %error, "expired keys were not deleted");
                }
            }
        }
    }
}

impl Host {
    pub fn bucket(&self, service: &str) -> Bucket {
        let name = bucket_name(service);
        self.parts.buckets.with(&name, bucket_settings(&name).unwrap_or_default())
    }

    pub fn namespace(&self, service: &str, name: &str) -> Namespace {
        Namespace {
            bucket: self.bucket(service),
            prefix: format!("kv/{name}/"),
            values: Arc::clone(&self.values),
        }
    }

    pub async fn outbound(&self) -> Result<&Outbound, String> {
        let open = || async {
            let settings = self.parts.settings.clone();
            let directory = self.directory.clone();
            let opened = spawn_blocking(move || Outbound::new(&settings, directory));
            opened.await.map_err(|error| error.to_string())?
        };
        self.outbound.get_or_try_init(open).await
    }
}

impl Selected {
    fn is_loaded(&self) -> bool {
        self.program.state().is_some_and(|state| state.is_ok())
    }
}

impl Deployed {
    fn status(&self) -> NodeStatus {
        let worker = self.serving.program.state().and_then(Result::ok);
        NodeStatus {
            version: self.serving.number,
            problem: self.wanted.program.state().map_or(Some(NodeStatus::LOADING.to_owned()), Result::err),
            pid: worker.as_ref().map(|worker| worker.pid),
            worker_bytes: worker.map_or(0, |worker| worker.resident_bytes.load(Relaxed))
                + self.serving.program.progress.pool.resident_bytes(),
            usage: self.serving.program.parts.counters.usage(),
        }
    }
}

impl<K, V> Default for Interned<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V> Interned<K, V> {
    fn get(&self, key: K, make: impl FnOnce() -> V) -> Arc<V> {
        let mut known = self.0.lock();
        known.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let value = Arc::new(make());
            known.retain(|_, value| value.strong_count() > 0);
            known.insert(key, Arc::downgrade(&value));
            value
        })
    }
}
