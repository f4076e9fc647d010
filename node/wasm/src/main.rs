#![doc = include_str!("../README.md")]

mod call;
mod environment;

use std::{
    collections::HashMap,
    process::ExitCode,
    sync::{Arc, mpsc},
    thread::{self, Thread},
    time::Duration,
};

use parking_lot::Mutex;
use starling_worker::{self as wire, FromWorker, Id, Program, Stream, ToWorker, receive, sandbox};
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use wasmtime::{
    Config, Engine, Result,
    component::{Component, Linker},
};
use wasmtime_wasi_http::p2::bindings::ProxyPre;

use self::environment::Environment;

const EPOCH: Duration = Duration::from_millis(2);
const LOADS_MAX: usize = 1_024;
/// `(module (func (export "f")))`, to try whether compiled code can run.
const PROBE: &[u8] =
    b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x07\x05\x01\x01f\0\0\x0a\x04\x01\x02\0\x0b";

type Channel = wire::Channel<FromWorker, Stream>;
/// A program to load with its compiled code, or none to unload.
type Load = (Id, Option<(Box<Program>, Vec<u8>)>);

struct Worker {
    channel: Arc<Channel>,
    programs: Mutex<HashMap<Id, Arc<Loaded>>>,
    /// Cancelling a token ends its call.
    calls: Mutex<HashMap<Id, CancellationToken>>,
    fetches: Mutex<HashMap<Id, oneshot::Sender<Result<wire::Response, String>>>>,
    tasks: TaskTracker,
}

struct Loaded {
    /// Without its code.
    program: Program,
    proxy: ProxyPre<Environment>,
}

fn main() -> ExitCode {
    run().map_or_else(
        |error| {
            eprintln!("starling-wasm: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn run() -> Result<()> {
    let socket = sandbox::prepare(c"starling-wasm")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (engine, tasks) = (engine()?, TaskTracker::new());
    let (programs, calls, fetches) = Default::default();
    let channel = Channel::new(tasks.clone(), CancellationToken::new());
    let worker = Arc::new(Worker { channel, programs, calls, fetches, tasks });
    let (loads, waiting) = mpsc::sync_channel(LOADS_MAX);
    let (compiling, compiler) = (Arc::clone(&worker), engine.clone());
    start_thread(move || compiling.compile(&compiler, waiting));
    let ticking = Arc::clone(&worker);
    let ticker = start_thread(move || ticking.tick(&engine));
    let (own, _entered) = (socket.try_clone()?, runtime.enter());
    socket.set_nonblocking(true)?;
    let (reader, writer) = tokio::net::UnixStream::from_std(socket)?.into_split();
    sandbox::enter(&own, sandbox::FOR_WASM)?;
    runtime.block_on(async {
        tokio::select! {
            _ = receive(reader, usize::MAX, |message| worker.handle(message, &loads, &ticker)) => {}
            _ = worker.channel.write(writer) => {}
        }
    });
    Ok(())
}

/// Returns once the thread runs, since its start needs system calls that the sandbox refuses.
fn start_thread(work: impl FnOnce() + Send + 'static) -> Thread {
    let (started, has_started) = mpsc::sync_channel(1);
    let thread = thread::Builder::new().stack_size(8 << 20).spawn(move || started.send(()).map(|()| work()));
    has_started.recv().expect("the thread starts");
    thread.expect("the thread has started").thread().clone()
}

fn engine() -> Result<Engine> {
    let mut config = Config::new();
    config.epoch_interruption(true);
    let native =
        Engine::new(&config).and_then(|engine| wasmtime::Module::new(&engine, PROBE).map(|_| engine));
    native.or_else(|_| Engine::new(config.target("pulley64")?))
}

impl Worker {
    fn handle(self: &Arc<Self>, message: ToWorker, loads: &mpsc::SyncSender<Load>, ticker: &Thread) {
        match message {
            ToWorker::Load(id, program, compiled) => {
                if loads.try_send((id, Some((program, compiled.into())))).is_err() {
                    self.channel.send(&FromWorker::Loaded(
                        id,
                        Err("too many components wait to be compiled".to_owned()),
                    ));
                }
            }
            ToWorker::Unload(id) => {
                self.programs.lock().remove(&id);
                // It may still wait to be compiled.
                let _ = loads.try_send((id, None));
            }
            ToWorker::Call(call) => {
                let aborted = self.calls.lock().entry(call.id).or_default().clone();
                self.tasks.spawn(call::run(Arc::clone(self), *call, aborted));
                ticker.unpark();
            }
            ToWorker::Abort(id) => self.calls.lock().get(&id).into_iter().for_each(CancellationToken::cancel),
            ToWorker::Fetched(id, response) => {
                drop(self.fetches.lock().remove(&id).map(|waiter| waiter.send(response)))
            }
            ToWorker::Body(message) => self.channel.handle(message),
            ToWorker::Ping => self.channel.send(&FromWorker::Pong),
        }
    }

    fn compile(&self, engine: &Engine, loads: mpsc::Receiver<Load>) {
        for (id, program) in loads {
            let Some((mut program, compiled)) = program else {
                self.programs.lock().remove(&id);
                continue;
            };
            let loaded = self
                .component(engine, id, &std::mem::take(&mut program.code), compiled)
                .and_then(|component| link(engine, &component, *program))
                .map(|loaded| drop(self.programs.lock().insert(id, Arc::new(loaded))));
            self.channel.send(&FromWorker::Loaded(id, loaded.map_err(|error| call::describe(&error))));
        }
    }

    fn component(&self, engine: &Engine, id: Id, code: &[u8], compiled: Vec<u8>) -> Result<Component> {
        // SAFETY: the node returns only what `serialize` below has made, under a checksum. Wasmtime refuses
        // code of another version, configuration or processor.
        if !compiled.is_empty()
            && let Ok(component) = unsafe { Component::deserialize(engine, compiled) }
        {
            return Ok(component);
        }
        let component = Component::from_binary(engine, code)?;
        FromWorker::compiled(id, &component.serialize()?.into())
            .for_each(|message| self.channel.send(&message));
        Ok(component)
    }

    fn tick(&self, engine: &Engine) {
        loop {
            while self.calls.lock().is_empty() {
                thread::park();
            }
            thread::sleep(EPOCH);
            engine.increment_epoch();
        }
    }
}

fn link(engine: &Engine, component: &Component, program: Program) -> Result<Loaded> {
    let mut linker = Linker::new(engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    Ok(Loaded { program, proxy: ProxyPre::new(linker.instantiate_pre(component)?)? })
}
