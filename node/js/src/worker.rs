//! The process: its loop over messages and timers.

use std::{
    cell::RefCell,
    collections::HashMap,
    io::{self, ErrorKind, Read, Write},
    os::unix::net::UnixStream,
    rc::Rc,
    time::{Duration, Instant},
};

use rquickjs::{Ctx, IntoJs, Value};
use starling_worker::{
    BodyMessage, CONSOLE_BYTES_MAX, Call, FRAME_BYTES_MAX, Failure, FromWorker, Id, Program, QUEUE_TIMEOUT,
    ToWorker, decode,
    sandbox::{self, cpu_time},
};

use crate::{
    arguments::bytes_to_js,
    calls::Calls,
    host::body_to_js,
    instance::{Instance, Turn},
};

/// Output waits for later turns only until they have used this much CPU time.
const BATCH_CPU: Duration = Duration::from_micros(500);
/// A call that uses more may have had much of the heap.
const HEAVY_CPU: Duration = Duration::from_millis(10);

/// Makes the arguments of the entry from values that JavaScript can take.
macro_rules! arguments {
    ($ctx:ident: $($value:expr),*) => {
        &|$ctx: &Ctx<'_>| Ok(vec![$($value.into_js($ctx)?),*])
    };
}

type MakeArguments<'a> = &'a dyn for<'js> Fn(&Ctx<'js>) -> rquickjs::Result<Vec<Value<'js>>>;
/// A program, its bytecode and its instance.
type Loaded = (Program, Vec<u8>, Option<Rc<Instance>>);

#[derive(Default)]
struct Worker {
    calls: Rc<RefCell<Calls>>,
    /// A program has no instance after it has hit a limit. Its next call loads a new one from the bytecode.
    programs: HashMap<Id, Loaded>,
    instances: HashMap<Id, Rc<Instance>>,
    /// The thread's CPU time at the end of the last turn, and at the last write.
    cpu: Duration,
    written_at: Duration,
}

/// Serves the node on standard input, until that is closed.
pub fn run() -> io::Result<()> {
    let socket = sandbox::prepare(c"starling-js")?;
    // The generator reads files when it starts.
    aws_lc_rs::rand::fill(&mut [0]).map_err(io::Error::other)?;
    sandbox::enter(&socket, &[])?;
    match Worker::default().serve(socket) {
        Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => Ok(()),
        ended => ended,
    }
}

impl Worker {
    fn serve(&mut self, mut socket: UnixStream) -> io::Result<()> {
        let (mut input, mut buffer, mut has_timeout) = (Vec::new(), vec![0; 64 << 10], false);
        loop {
            let mut used = 0;
            while let Some((message, length)) =
                decode(&input[used..], usize::MAX).map_err(io::Error::other)?
            {
                used += length;
                self.handle(message);
                self.write_if_due(&socket)?;
            }
            input.drain(..used);
            if used > FRAME_BYTES_MAX {
                input.shrink_to_fit();
            }
            let now = Instant::now();
            while let Some((_, id)) = self.next_timer().filter(|(at, _)| *at <= now) {
                self.wake(id, arguments!(ctx: "wake", id));
                self.write_if_due(&socket)?;
            }
            self.write(&socket)?;
            let timeout =
                self.next_timer().map(|(at, _)| at.duration_since(now).max(Duration::from_micros(1)));
            if std::mem::replace(&mut has_timeout, timeout.is_some()) || has_timeout {
                socket.set_read_timeout(timeout)?;
            }
            match socket.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(length) => input.extend_from_slice(&buffer[..length]),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn next_timer(&self) -> Option<(Instant, Id)> {
        self.calls.borrow().next_timer()
    }

    fn write_if_due(&mut self, socket: &UnixStream) -> io::Result<()> {
        if self.cpu > self.written_at + BATCH_CPU { self.write(socket) } else { Ok(()) }
    }

    fn write(&mut self, mut socket: &UnixStream) -> io::Result<()> {
        self.written_at = self.cpu;
        let output = &mut self.calls.borrow_mut().output;
        socket.write_all(output)?;
        output.clear();
        output.shrink_to(256 << 10);
        Ok(())
    }

    fn send(&self, message: &FromWorker) {
        self.calls.borrow_mut().send(message);
    }

    fn handle(&mut self, message: ToWorker) {
        match message {
            ToWorker::Load(id, program, compiled) => {
                let is_new = compiled.is_empty();
                self.programs.insert(id, (*program, compiled.into(), None));
                let loaded = self.instance(id).map(drop);
                if is_new && loaded.is_ok() {
                    FromWorker::compiled(id, &self.programs[&id].1.clone().into())
                        .for_each(|message| self.send(&message));
                }
                self.send(&FromWorker::Loaded(id, loaded));
            }
            ToWorker::Unload(id) => drop(self.programs.remove(&id)),
            ToWorker::Call(call) => self.call(&call),
            ToWorker::Abort(call) => {
                self.end(call);
                self.end_finished();
            }
            ToWorker::Fetched(id, Err(why)) => self.wake(id, arguments!(ctx: "wake", id, why.as_str())),
            ToWorker::Fetched(id, Ok(response)) => {
                let (status, fields) = (response.status, response.fields.0.as_str());
                self.wake(
                    id,
                    arguments!(ctx: "wake", id, (), status, fields, body_to_js(ctx, &response.body)?),
                );
            }
            ToWorker::Body(message) => self.handle_body(message),
            ToWorker::Ping => self.send(&FromWorker::Pong),
        }
    }

    fn handle_body(&mut self, message: BodyMessage) {
        match message {
            BodyMessage::Read(id) => match self.pull(id) {
                Some(call) => self.turn(call, arguments!(ctx: "pull", id)),
                None => self.send(&BodyMessage::Chunk(id, Err("the function has ended".to_owned())).into()),
            },
            BodyMessage::Cancel(id) => self.wake(id, arguments!(ctx: "wake", id, "the body was cancelled")),
            BodyMessage::Chunk(body, chunk) => {
                let Some(id) = self.calls.borrow().reads.get(&body).copied() else { return };
                match chunk {
                    Ok(Some(bytes)) => {
                        self.calls.borrow_mut().refund(id, bytes.len());
                        self.wake(id, arguments!(ctx: "wake", id, (), bytes_to_js(ctx, &bytes)?))
                    }
                    Ok(None) => self.wake(id, arguments!(ctx: "wake", id)),
                    Err(why) => self.wake(id, arguments!(ctx: "wake", id, why.as_str())),
                }
            }
        }
    }

    fn pull(&self, body: Id) -> Option<Id> {
        self.calls.borrow_mut().pull(body)
    }

    fn instance(&mut self, program: Id) -> Result<Rc<Instance>, String> {
        let (program, compiled, instance) =
            self.programs.get_mut(&program).ok_or("the function is not loaded")?;
        if let Some(instance) = instance {
            return Ok(Rc::clone(instance));
        }
        let loaded = Instance::load(program, compiled, &self.calls);
        self.cpu = cpu_time();
        Ok(Rc::clone(instance.insert(Rc::new(loaded.map_err(shortened)?))))
    }

    fn call(&mut self, Call { id, program, sent_at, request, place }: &Call) {
        self.calls.borrow_mut().begin(*id);
        if sandbox::uptime() > *sent_at + QUEUE_TIMEOUT {
            return self.fail(*id, Failure::Overload, "the worker is busy with earlier calls".to_owned());
        }
        match self.instance(*program) {
            Ok(instance) => self.instances.insert(*id, instance),
            Err(why) => return self.fail(*id, Failure::Exception, why),
        };
        let (method, url, fields) =
            (request.method.as_str(), request.url.as_str(), request.fields.0.as_str());
        self.turn(*id, arguments!(ctx: "call", *id, method, url, fields, body_to_js(ctx, &request.body)?, place.as_str()));
    }

    fn wake(&mut self, wait: Id, arguments: MakeArguments<'_>) {
        let call = self.calls.borrow_mut().end_wait(wait);
        call.into_iter().for_each(|call| self.turn(call, arguments));
    }

    fn turn(&mut self, call: Id, arguments: MakeArguments<'_>) {
        let Some(instance) = self.instances.get(&call).cloned() else { return };
        let used = self.calls.borrow().running.get(&call).map_or(Duration::ZERO, |call| call.charged);
        self.calls.borrow_mut().current = Some(call);
        let Turn { is_interrupted, is_lost, spared, uncaught } =
            instance.turn(self.cpu + instance.cpu_max.saturating_sub(used), arguments);
        let began = std::mem::replace(&mut self.cpu, cpu_time());
        let used = used + (self.cpu - began).saturating_sub(spared);
        let mut is_full = false;
        let failures = {
            let mut calls = self.calls.borrow_mut();
            calls.running.entry(call).and_modify(|call| {
                call.cpu += self.cpu - began;
                call.charged = used;
            });
            for text in uncaught {
                is_full |= instance.classify(Failure::Exception, &text) == Failure::Memory;
                calls.print(format!("Uncaught {text}"));
            }
            calls.current = None;
            std::mem::take(&mut calls.failures)
        };
        for (call, failure, text) in failures {
            match instance.classify(failure, &text) {
                Failure::Memory => is_full = true,
                failure => self.send(&FromWorker::Failed(call, failure, shortened(text))),
            }
        }
        if is_full {
            self.give_up(&instance, Failure::Memory, "the function has exceeded its memory");
        } else if is_lost {
            self.give_up(&instance, Failure::Cpu, "a call of the function has exceeded its CPU time");
        } else if is_interrupted {
            self.retire(&instance);
        }
        self.end_finished();
        if is_interrupted || used > instance.cpu_max {
            self.fail(
                call,
                Failure::Cpu,
                format!("the call has exceeded its CPU time of {:?}", instance.cpu_max),
            );
            self.end_finished();
        }
        let hung = self.calls.borrow().hung();
        for call in hung {
            self.fail(
                call,
                Failure::Exception,
                "the function waits for a promise or a stream that nothing can settle".to_owned(),
            );
            self.end_finished();
        }
    }

    /// Its calls go on, and later ones get a new instance.
    fn retire(&mut self, instance: &Rc<Instance>) {
        for (_, _, current) in self.programs.values_mut() {
            current.take_if(|current| Rc::ptr_eq(current, instance));
        }
    }

    fn give_up(&mut self, instance: &Rc<Instance>, failure: Failure, why: &str) {
        self.retire(instance);
        let calls: Vec<_> = self.instances.extract_if(|_, known| Rc::ptr_eq(known, instance)).collect();
        calls.into_iter().for_each(|(call, _)| self.fail(call, failure, why.to_owned()));
    }

    fn fail(&mut self, call: Id, failure: Failure, why: String) {
        if self.calls.borrow().running.contains_key(&call) {
            self.send(&FromWorker::Failed(call, failure, why));
            self.end(call);
        }
    }

    fn end_finished(&mut self) {
        let finished = self.calls.borrow_mut().take_finished();
        finished.into_iter().for_each(|call| self.end(call));
    }

    fn end(&mut self, call: Id) {
        let cpu = self.calls.borrow().running.get(&call).map(|call| call.cpu);
        if let Some(instance) = self.instances.get(&call).filter(|_| cpu > Some(HEAVY_CPU)) {
            instance.collect_soon();
        }
        let left = self.calls.borrow_mut().end(call);
        if let Some(instance) = self.instances.remove(&call).filter(|_| !left.is_empty()) {
            // An interrupted call may have left the clock at its limit.
            instance.turn(cpu_time() + instance.cpu_max, arguments!(ctx: "forget", left.clone()));
        }
    }
}

fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(CONSOLE_BYTES_MAX));
    text
}
