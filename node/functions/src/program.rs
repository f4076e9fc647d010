//! One version of a function on this node. A task keeps it loaded in its worker for as long as anything refers to it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use starling_base::{channels::seen, tasks::Tasks};
use starling_worker::{self as wire, Id, ToWorker};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::DropGuard;

use crate::{
    Options,
    metrics::Counters,
    record::code_key,
    registry::Host,
    store::read_whole,
    worker::{Slot, Worker},
};

/// A request waits this long for its function to be loaded.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The record may arrive before the head of the bucket, which another region's log or a merge brings.
const CODE_TIMEOUT: Duration = Duration::from_secs(8);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub struct Program {
    pub parts: Arc<ProgramParts>,
    state: watch::Receiver<State>,
    _unloads: DropGuard,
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
        parts.host.parts.tasks.start(async move {
            let mut worker = None;
            unload.run_until_cancelled(kept.keep_loaded(code, &state, &mut worker)).await;
            worker.inspect(|worker| worker.channel.send(&ToWorker::Unload(kept.id)));
        });
        Self { parts, state: watched, _unloads }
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
    async fn keep_loaded(
        &self,
        mut code: Code,
        state: &watch::Sender<State>,
        last: &mut Option<Arc<Worker>>,
    ) {
        let mut pause = PAUSE_MIN;
        loop {
            let loaded = self.load(&mut code, last).await;
            state.send_replace(Some(loaded.clone()));
            self.host.loads.notify_waiters();
            match loaded {
                Ok(worker) => {
                    worker.channel.closed.cancelled().await;
                    pause = PAUSE_MIN;
                }
                Err(_) => {
                    pause = (pause * 4).min(PAUSE_MAX);
                    sleep(pause).await;
                }
            }
        }
    }

    async fn load(&self, code: &mut Code, last: &mut Option<Arc<Worker>>) -> Result<Arc<Worker>, String> {
        let bytes = match code {
            Code::Given(bytes) => bytes.clone(),
            Code::Stored => self.read().await?,
            Code::Unusable(why) => return Err(why.clone()),
        };
        *code = Code::Given(bytes.clone());
        let Options { file, mut variables, kv, cpu_ms, memory_bytes, .. } = self.options.clone();
        // The engine then ends one call, before the node has to end the worker.
        let memory_bytes = memory_bytes.min(starling_base::memory::budget().use_bytes_max());
        variables.remove(Options::SKIP_GUARDS);
        let (variables, stores) =
            (variables.into_iter().chain(self.secrets.clone()).collect(), kv.into_keys().collect());
        let worker = last.insert(self.slot.worker(&self.host).await?);
        worker
            .load(self.id, wire::Program { file, code: bytes, variables, stores, cpu_ms, memory_bytes })
            .await?;
        Ok(Arc::clone(worker))
    }

    async fn read(&self) -> Result<Bytes, String> {
        let (bucket, key) = (self.host.bucket(&self.service), code_key(&self.name, &self.options.hash));
        let (deadline, failed) =
            (Instant::now() + CODE_TIMEOUT, |error| format!("its code cannot be read: {error}"));
        let file = loop {
            match bucket.get(&key).await.map_err(failed)? {
                Some(file) => break file,
                None if Instant::now() < deadline => sleep(PAUSE_MIN).await,
                None => return Err("the mesh does not have its code: set the function again".to_owned()),
            }
        };
        let code = read_whole(&bucket, &file.content).await.map_err(failed)?;
        let is_intact = *blake3::hash(&code).to_hex() == self.options.hash;
        is_intact.then_some(code).ok_or_else(|| "its code differs from its hash".to_owned())
    }
}
