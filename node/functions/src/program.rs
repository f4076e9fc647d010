//! One version of a function on this node. A task keeps it loaded in its worker for as long as anything refers to it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::OptionFuture;
use starling_base::{channels::seen, tasks::Tasks};
use starling_proto::Backoff;
use starling_worker::{self as wire, Id, ToWorker};
use tokio::{
    sync::{OnceCell, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::DropGuard;

use crate::{
    Options,
    assets::Site,
    compiled::Compiled,
    metrics::Counters,
    pool::Pool,
    record::{Definition, KIND, code_key},
    registry::Host,
    store::read_whole,
    worker::{Slot, Worker},
};

/// A request waits this long for its function to be loaded.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The record may arrive before the head of the bucket, which another region's log or a merge brings.
const CODE_TIMEOUT: Duration = Duration::from_secs(8);
/// A node that starts tries this long to get the code from its peers, before it is ready without it.
const PEERS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_EVERY: Duration = Duration::from_millis(20);
/// The pauses after a failed load.
const RETRY: Backoff = Backoff::from_millis(80, 10_000).with_factor(4);

pub struct Program {
    pub parts: Arc<ProgramParts>,
    pub progress: Arc<Progress>,
    /// Its name in the keys of its pages.
    pub cached_version: Option<Arc<str>>,
    state: watch::Receiver<State>,
    _unloads: DropGuard,
}

/// What a program's task keeps up beside its first worker.
#[derive(Default)]
pub struct Progress {
    pub pool: Pool,
    /// It has been loaded once, or there is no use in waiting for that.
    pub is_settled: AtomicBool,
}

pub struct ProgramParts {
    pub id: Id,
    pub service: String,
    pub name: String,
    pub options: Options,
    pub secrets: BTreeMap<String, String>,
    pub counters: Arc<Counters>,
    pub slot: Arc<Slot>,
    pub host: Arc<Host>,
    /// Its assets, from the time that it is loaded.
    pub site: OnceCell<Arc<Site>>,
}

/// There is nothing while the program loads.
type State = Option<Result<Arc<Worker>, String>>;

/// Where a program's code comes from.
pub enum Code {
    Given(Bytes),
    Stored,
    /// This release cannot run the function, for this reason.
    Unusable(String),
}

impl Program {
    pub fn new(parts: ProgramParts, code: Code) -> Self {
        let (parts, (state, watched)) = (Arc::new(parts), watch::channel(None));
        let (kept, unload) = (Arc::clone(&parts), parts.host.parts.stop.child_token());
        let _unloads = unload.clone().drop_guard();
        let progress = Arc::<Progress>::default();
        let reported = Arc::clone(&progress);
        parts.host.parts.tasks.start(async move {
            let mut worker = None;
            unload.run_until_cancelled(kept.keep_loaded(code, &state, &reported, &mut worker)).await;
            worker.inspect(|worker| worker.channel.send(&ToWorker::Unload(kept.id)));
            if Definition::of(&kept.host.parts.records.catalog(), &kept.key()).is_none() {
                OptionFuture::from(kept.compiled().map(Compiled::remove_all)).await;
            }
        });
        Self { cached_version: parts.cached_version(), parts, progress, state: watched, _unloads }
    }

    /// There is nothing while it loads, or while its worker restarts.
    pub fn state(&self) -> State {
        self.state.borrow().clone().filter(is_current)
    }

    pub async fn worker(&self) -> Result<Arc<Worker>, String> {
        match self.state() {
            Some(state) => state,
            None => Box::pin(self.loaded_within(WAIT_TIMEOUT)).await,
        }
    }

    pub async fn loaded_within(&self, limit: Duration) -> Result<Arc<Worker>, String> {
        // The state tells the outcome.
        let _ = timeout(limit, seen(&mut self.state.clone(), |state| state.as_ref().is_some_and(is_current)))
            .await;
        self.state().unwrap_or_else(|| Err("the function is still loading".to_owned()))
    }
}

fn is_current(state: &Result<Arc<Worker>, String>) -> bool {
    !state.as_ref().is_ok_and(|worker| worker.channel.closed.is_cancelled())
}

impl ProgramParts {
    fn key(&self) -> String {
        format!("{}/{}", self.service, self.name)
    }

    /// The keys of all functions of this one's service.
    fn keys_of_service(&self) -> Vec<String> {
        let prefix = format!("{}/", self.service);
        let catalog = self.host.parts.records.catalog();
        catalog
            .records(KIND)
            .map(|record| &record.key)
            .filter(|key| key.starts_with(&prefix))
            .cloned()
            .collect()
    }

    fn cached_version(&self) -> Option<Arc<str>> {
        self.options.variables.get(Options::CACHE).filter(|value| *value == "true")?;
        let hash = blake3::hash(serde_json::json!([self.options, self.secrets]).to_string().as_bytes());
        Some(format!("{} {}", self.name, &hash.to_hex()[..24]).into())
    }

    fn compiled(&self) -> Option<Compiled> {
        Compiled::new(
            self.host.compiled_dir.as_ref()?,
            &self.key(),
            &self.options,
            &self.slot.executable(&self.host)?,
        )
    }

    async fn keep_loaded(
        &self,
        mut code: Code,
        state: &watch::Sender<State>,
        progress: &Progress,
        last: &mut Option<Arc<Worker>>,
    ) {
        let mut backoff = RETRY;
        let began = Instant::now();
        loop {
            let loaded = self.load(&mut code, last).await;
            state.send_replace(Some(loaded.clone()));
            progress
                .is_settled
                .store(!matches!(code, Code::Stored) || began.elapsed() > PEERS_TIMEOUT, Relaxed);
            self.host.loads.notify_waiters();
            match (loaded, &code) {
                (Ok(worker), Code::Given(code)) => {
                    worker.channel.closed.run_until_cancelled(progress.pool.scale(self, code, &worker)).await;
                    // The first worker may have ended for lack of memory.
                    progress.pool.clear();
                    backoff.reset();
                }
                _ => sleep(backoff.advance()).await,
            }
        }
    }

    async fn load(&self, code: &mut Code, last: &mut Option<Arc<Worker>>) -> Result<Arc<Worker>, String> {
        let bytes = match code {
            Code::Given(bytes) => bytes.clone(),
            Code::Stored => self.read().await?,
            Code::Unusable(why) => return Err(why.clone()),
        };
        if self.options.assets().is_some() {
            self.site().await.map_err(|error| format!("its assets cannot be read: {error}"))?;
        }
        *code = Code::Given(bytes.clone());
        let worker = last.insert(self.slot.worker(&self.host).await?);
        self.load_into(worker, bytes).await.map(|()| Arc::clone(worker))
    }

    pub async fn load_into(&self, worker: &Worker, code: Bytes) -> Result<(), String> {
        let Options { file, mut variables, kv, cpu_ms, memory_bytes, .. } = self.options.clone();
        // The engine then ends one call, before the node has to end the worker.
        let memory_bytes = memory_bytes.min(starling_base::memory::budget().use_bytes_max());
        variables.remove(Options::SKIP_GUARDS);
        variables.remove(Options::CACHE);
        variables.remove(Options::PUBLIC_FETCH);
        let (variables, stores) =
            (variables.into_iter().chain(self.secrets.clone()).collect(), kv.into_keys().collect());
        let program = wire::Program { file, code, variables, stores, cpu_ms, memory_bytes };
        let Some(compiled) = self.compiled() else {
            return worker.load(self.id, program, Bytes::new()).await.map(drop);
        };
        let kept = compiled.clone().read().await;
        let was_kept = !kept.is_empty();
        match worker.load(self.id, program, kept).await {
            Ok(new) if new.is_empty() => self.host.compiled_loads.add(was_kept.into()),
            Ok(new) => compiled.write(new, self.keys_of_service()).await,
            Err(why) => {
                // The next attempt begins with the source.
                compiled.remove().await;
                return Err(why);
            }
        }
        Ok(())
    }

    async fn read(&self) -> Result<Bytes, String> {
        let (bucket, key) = (self.host.bucket(&self.service), code_key(&self.name, &self.options.hash));
        let (deadline, failed) =
            (Instant::now() + CODE_TIMEOUT, |error| format!("its code cannot be read: {error}"));
        let file = loop {
            match bucket.get(&key).await.map_err(failed)? {
                Some(file) => break file,
                None if Instant::now() < deadline => sleep(POLL_EVERY).await,
                None => return Err("the mesh does not have its code: set the function again".to_owned()),
            }
        };
        let code = read_whole(&bucket, &file.content).await.map_err(failed)?;
        let is_intact = *blake3::hash(&code).to_hex() == self.options.hash;
        is_intact.then_some(code).ok_or_else(|| "its code differs from its hash".to_owned())
    }
}
