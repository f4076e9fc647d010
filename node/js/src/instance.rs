//! One runtime with one script, and its limits.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use rquickjs::{
    Coerced, Context, Ctx, Error, FromJs, Function, Object, Persistent, Runtime, Value, context::EvalOptions,
    function::Rest,
};
use starling_worker::{Failure, Program, sandbox::cpu_time};

use crate::{bytecode, calls::Calls, host, lazy, promises};

/// The name of the API in stack traces.
pub const API_FILE: &str = "<starling>";
const API: &str = concat!(
    "(function (host) {\n",
    include_str!("web/basics.js"),
    include_str!("web/console.js"),
    include_str!("web/url.js"),
    include_str!("web/lazy.js"),
    include_str!("web/streams.js"),
    include_str!("web/forms.js"),
    include_str!("web/http.js"),
    include_str!("web/errors.js"),
    include_str!("web/storage.js"),
    include_str!("web/rewriter.js"),
    include_str!("web/entry.js"),
    "return inNewFlow(entry);\n})",
);
const STACK_BYTES: usize = 4 << 20;
const LOAD_CPU: Duration = Duration::from_secs(2);
/// What the lazy parts of the API may use in all to load, without a charge to any call.
const SPARED_CPU_MAX: Duration = Duration::from_secs(1);
/// The runtime is given up once this many jobs of one turn have failed.
const FAILED_JOBS_MAX: usize = 1_000;
/// It is also given up if jobs go on for this long after the deadline. An interruption ends only one job, which may have
/// queued its successor already.
const OVERRUN_CPU_MAX: Duration = Duration::from_millis(100);

type SavedValue = Persistent<Value<'static>>;

/// The fields are dropped in order, and values must go before their runtime.
pub struct Instance {
    /// Takes the name of an operation, and its arguments.
    entry: Persistent<Function<'static>>,
    watch: Rc<Watch>,
    context: Context,
    runtime: Runtime,
    pub cpu_max: Duration,
    memory_bytes_max: u64,
}

/// What the runtime's callbacks share with a turn.
#[derive(Default)]
pub struct Watch {
    /// The CPU time of the thread at which the script is interrupted.
    deadline: Cell<Duration>,
    pub is_interrupted: Cell<bool>,
    spared: Cell<Duration>,
    /// The rejected promises without a handler, with their reasons.
    rejections: RefCell<Vec<(SavedValue, SavedValue)>>,
}

/// How a turn ended.
#[derive(Default)]
pub struct Turn {
    pub is_interrupted: bool,
    /// It has jobs that cannot be stopped.
    pub is_lost: bool,
    /// The CPU time that does not count towards the limit.
    pub spared: Duration,
    /// Exceptions that nobody caught.
    pub uncaught: Vec<String>,
}

impl Instance {
    /// The error is for the script's author, and has the line.
    pub fn load(
        program: &Program,
        compiled: &mut Vec<u8>,
        calls: &Rc<RefCell<Calls>>,
    ) -> Result<Self, String> {
        let runtime = Runtime::new().map_err(|error| error.to_string())?;
        let context = Context::full(&runtime).map_err(|error| error.to_string())?;
        let watch = Rc::new(Watch { deadline: Cell::new(cpu_time() + LOAD_CPU), ..Watch::default() });
        runtime.set_max_stack_size(STACK_BYTES);
        promises::hook(&runtime, Rc::clone(&watch));
        runtime.set_memory_limit(program.memory_bytes as usize);
        let watched = Rc::clone(&watch);
        runtime.set_interrupt_handler(Some(Box::new(move || watched.is_late())));
        let entry = context.with(|ctx| match evaluate(&ctx, program, compiled, calls, &watch) {
            _ if watch.is_interrupted.get() => {
                Err(format!("the script uses more than {LOAD_CPU:?} of CPU to load"))
            }
            Ok(entry) => Ok(Persistent::save(&ctx, entry)),
            Err(Error::WouldBlock) => Err("the script waits for ever while it loads".to_owned()),
            Err(error) => Err(describe_error(&ctx, &error)),
        })?;
        let watched = Rc::clone(&watch);
        runtime.set_host_promise_rejection_tracker(Some(Box::new(
            move |ctx, promise, reason, is_handled| {
                let (promise, mut rejections) =
                    (Persistent::save(&ctx, promise), watched.rejections.borrow_mut());
                if is_handled {
                    rejections.retain(|(known, _)| *known != promise);
                } else if rejections.len() < 16 {
                    rejections.push((promise, Persistent::save(&ctx, reason)));
                }
            },
        )));
        let (cpu_max, memory_bytes_max) = (Duration::from_millis(program.cpu_ms), program.memory_bytes);
        Ok(Self { entry, watch, context, runtime, cpu_max, memory_bytes_max })
    }

    /// Calls the entry, and runs all jobs that follow, until the thread's CPU time reaches `deadline`.
    pub fn turn(
        &self,
        deadline: Duration,
        arguments: &dyn for<'js> Fn(&Ctx<'js>) -> rquickjs::Result<Vec<Value<'js>>>,
    ) -> Turn {
        self.watch.deadline.set(deadline);
        self.watch.is_interrupted.set(false);
        self.context.with(|ctx| {
            let (mut turn, mut thrown) = (Turn::default(), Vec::new());
            let entry = self.entry.clone().restore(&ctx);
            if entry.and_then(|entry| entry.call::<_, ()>((Rest(arguments(&ctx)?),))).is_err() {
                thrown.push(ctx.catch());
            }
            while let Err(error) = ctx.drain_jobs() {
                thrown.push(error.into_value(&ctx).unwrap_or_else(|_| ctx.catch()));
                let has_overrun =
                    thrown.len() > 1 && cpu_time() > self.watch.deadline.get() + OVERRUN_CPU_MAX;
                turn.is_lost = has_overrun || thrown.len() > FAILED_JOBS_MAX;
                if turn.is_lost {
                    break;
                }
            }
            let rejections = self.watch.rejections.take();
            thrown.extend(rejections.into_iter().filter_map(|(_, reason)| reason.restore(&ctx).ok()));
            if !self.watch.is_interrupted.get() {
                turn.uncaught = thrown.iter().take(16).map(|value| describe(&ctx, value)).collect();
            }
            turn.spared = self.watch.deadline.get() - deadline;
            Turn { is_interrupted: self.watch.is_interrupted.get(), ..turn }
        })
    }

    /// QuickJS plans each collection by the heap at the last one, which after a peak may lie beyond the limit.
    pub fn collect_soon(&self) {
        self.runtime.set_gc_threshold(0);
    }

    /// Tells a lack of memory from other errors. Without room for an error, QuickJS throws `null`.
    pub fn classify(&self, failure: Failure, text: &str) -> Failure {
        let is_full = || self.runtime.memory_usage().malloc_size as u64 > self.memory_bytes_max / 10 * 9;
        let is_memory = text.starts_with("InternalError: out of memory") || (text == "null" && is_full());
        if is_memory { Failure::Memory } else { failure }
    }
}

impl Watch {
    /// Moves the deadline by the time that `work` takes. Nested work finds nothing left, so it counts once.
    pub fn spare<T>(&self, work: impl FnOnce() -> T) -> T {
        let (began, deadline, spared) =
            (cpu_time(), self.deadline.get(), self.spared.replace(SPARED_CPU_MAX));
        let left = SPARED_CPU_MAX - spared;
        self.deadline.set(deadline + left);
        let result = work();
        let used = left.min(cpu_time() - began);
        self.deadline.set(deadline + used);
        self.spared.set(spared + used);
        result
    }

    pub fn is_late(&self) -> bool {
        self.is_interrupted.update(|is_interrupted| is_interrupted || cpu_time() > self.deadline.get());
        self.is_interrupted.get()
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.watch.rejections.take();
    }
}

fn evaluate<'js>(
    ctx: &Ctx<'js>,
    program: &Program,
    compiled: &mut Vec<u8>,
    calls: &Rc<RefCell<Calls>>,
    watch: &Rc<Watch>,
) -> rquickjs::Result<Function<'js>> {
    let options = |file: &str, is_strict| {
        let mut options = EvalOptions::default();
        (options.filename, options.strict) = (Some(file.to_owned()), is_strict);
        options
    };
    let api: Function = ctx.eval_with_options(API, options(API_FILE, true))?;
    let entry: Function = api.call((host::object(ctx, calls, watch)?,))?;
    let source = String::from_utf8_lossy(&program.code);
    let variables: Vec<_> = program.variables.iter().map(|(name, value)| vec![&**name, &**value]).collect();
    let is_module: bool = entry.call(("prepare", &*source, variables, program.stores.clone()))?;
    let exports = if is_module {
        lazy::declare_modules(ctx, &entry, &source)?;
        let module = bytecode::declare(ctx, program, compiled)?;
        // Compiling cannot be interrupted, and for a framework's bundle it would use up most of the limit.
        watch.deadline.set(cpu_time() + LOAD_CPU);
        let (module, evaluated) = module.eval()?;
        evaluated.finish::<()>()?;
        module.namespace()?
    } else {
        ctx.eval_with_options::<(), _>(&*source, options(&program.file, false))?;
        Object::new(ctx.clone())?
    };
    if let Err(error) = ctx.drain_jobs() {
        return Err(ctx.throw(error.into_value(ctx)?));
    }
    entry.call::<_, ()>(("start", exports))?;
    Ok(entry)
}

fn describe_error(ctx: &Ctx<'_>, error: &Error) -> String {
    if error.is_exception() { describe(ctx, &ctx.catch()) } else { error.to_string() }
}

/// The message of an exception, and the frames of the script.
fn describe<'js>(ctx: &Ctx<'js>, value: &Value<'js>) -> String {
    let text =
        Coerced::<rquickjs::String>::from_js(ctx, value.clone()).and_then(|text| text.0.to_string_lossy());
    let stack = value.as_exception().and_then(|error| error.stack()).unwrap_or_default();
    // Either may have thrown.
    ctx.catch();
    let frames = stack.lines().filter(|line| {
        line.starts_with("    at ") && !line.contains(API_FILE) && !line.ends_with("(native)")
    });
    frames.fold(text.unwrap_or_else(|_| "null".to_owned()), |text, frame| text + "\n" + frame)
}
