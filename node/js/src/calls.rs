//! What the running calls wait for, and when they end. It knows nothing of JavaScript.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    time::{Duration, Instant},
};

use starling_worker::{CONSOLE_BYTES_MAX, Failure, FromWorker, Id, encode};

/// Timers, fetches and reads that one call may have at once.
const WAITS_MAX: usize = 10_000;
/// What reading a chunk earns, so that a body of any length can pass through a script.
const CPU_PER_CHUNK: Duration = Duration::from_millis(1);
const CPU_PER_BYTE: Duration = Duration::from_nanos(100);

#[derive(Default)]
pub struct Calls {
    /// Frames for the node.
    pub output: Vec<u8>,
    /// The call whose turn it is. There is none while a script loads.
    pub current: Option<Id>,
    pub running: BTreeMap<Id, Call>,
    /// The errors of this turn.
    pub failures: Vec<(Id, Failure, String)>,
    /// The calls whose state has changed in this turn.
    touched: Vec<Id>,
    /// These could end, but a later call may depend on their timers or bodies.
    lingering: Vec<Id>,
    waits: HashMap<Id, (Id, Wait)>,
    timers: BTreeSet<(Instant, Id)>,
    /// The wait for a chunk of each of the node's bodies.
    pub reads: HashMap<Id, Id>,
    /// The bodies of which the node awaits a chunk. Only the script can bring those on.
    pub pulled: HashSet<Id>,
    last_id: Id,
}

#[derive(Default)]
pub struct Call {
    pub cpu: Duration,
    /// The part of that which counts towards the limit.
    pub charged: Duration,
    /// The handler, and each promise of `waitUntil`.
    holds: u32,
    waits: Vec<Id>,
    has_fetched: bool,
    console_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    Timer(Instant),
    Fetch,
    /// For a chunk of this body of the node.
    Read(Id),
    /// For the node to read a body of the script to its end.
    Serve,
}

impl Calls {
    pub fn send(&mut self, message: &FromWorker) {
        encode(message, &mut self.output);
    }

    pub fn begin(&mut self, call: Id) {
        self.running.insert(call, Call { holds: 1, ..Call::default() });
    }

    /// The call that the script names if it still runs, or else the current one.
    pub fn owner(&self, named: Option<Id>) -> Option<Id> {
        named.filter(|call| self.running.contains_key(call)).or(self.current)
    }

    pub fn hold(&mut self, id: Id, change: i32) {
        if let Some(call) = self.running.get_mut(&id) {
            call.holds = call.holds.saturating_add_signed(change);
            self.touched.push(id);
        }
    }

    pub fn print(&mut self, mut text: String) {
        let Some((id, call)) = self.current.and_then(|id| Some((id, self.running.get_mut(&id)?))) else {
            return;
        };
        text.truncate(text.floor_char_boundary(CONSOLE_BYTES_MAX));
        if call.console_bytes < CONSOLE_BYTES_MAX {
            call.console_bytes += text.len() + 1;
            self.send(&FromWorker::Console(id, text));
        }
    }

    pub fn wait(&mut self, owner: Option<Id>, wait: Wait) -> Result<Id, &'static str> {
        let outside =
            "fetches, timers and streams are only possible in a handler, and not while the script loads";
        let (owner, call) = owner.and_then(|id| Some((id, self.running.get_mut(&id)?))).ok_or(outside)?;
        if call.waits.len() >= WAITS_MAX {
            return Err("the call has too many timers, fetches and streams");
        }
        self.last_id += 1;
        let id = self.last_id;
        call.waits.push(id);
        match wait {
            Wait::Timer(at) => drop(self.timers.insert((at, id))),
            Wait::Read(body) => drop(self.reads.insert(body, id)),
            Wait::Fetch => call.has_fetched = true,
            Wait::Serve => {}
        }
        self.waits.insert(id, (owner, wait));
        Ok(id)
    }

    /// Notes that the node waits for a chunk. Returns the call that serves the body.
    pub fn pull(&mut self, id: Id) -> Option<Id> {
        self.waits.get(&id).map(|(call, _)| *call).inspect(|_| _ = self.pulled.insert(id))
    }

    /// Refunds CPU time to the call that waits for this chunk. It cannot be saved up, so no turn exceeds the limit.
    pub fn refund(&mut self, wait: Id, bytes: usize) {
        if let Some(call) = self.waits.get(&wait).and_then(|(call, _)| self.running.get_mut(call)) {
            call.charged = call.charged.saturating_sub(CPU_PER_CHUNK + CPU_PER_BYTE * bytes as u32);
        }
    }

    /// Returns the call that waited.
    pub fn end_wait(&mut self, id: Id) -> Option<Id> {
        let (owner, wait) = self.waits.remove(&id)?;
        match wait {
            Wait::Timer(at) => drop(self.timers.remove(&(at, id))),
            Wait::Read(body) => drop(self.reads.remove(&body)),
            Wait::Serve => drop(self.pulled.remove(&id)),
            Wait::Fetch => {}
        }
        self.running.entry(owner).and_modify(|call| call.waits.retain(|known| *known != id));
        self.touched.push(owner);
        Some(owner)
    }

    pub fn next_timer(&self) -> Option<(Instant, Id)> {
        self.timers.first().copied()
    }

    /// The calls that have nothing left to do.
    pub fn take_finished(&mut self) -> Vec<Id> {
        let mut candidates = std::mem::take(&mut self.touched);
        candidates.append(&mut self.lingering);
        candidates.sort_unstable();
        candidates.dedup();
        let is_timer = |id: &Id| matches!(self.waits[id].1, Wait::Timer(_));
        let is_stuck = |call: &Call| call.holds > 0 && call.waits.is_empty();
        candidates.retain(|id| {
            let idle = self.running.get(id).filter(|call| call.holds == 0 && call.waits.iter().all(is_timer));
            let Some(call) = idle else { return false };
            let may_be_needed = call.has_fetched || !call.waits.is_empty();
            let lingers = may_be_needed && self.running.range(id..).any(|(_, later)| is_stuck(later));
            self.lingering.extend(lingers.then_some(*id));
            !lingers
        });
        candidates
    }

    /// The calls that can never go on, because no call waits for the node or for a timer.
    pub fn hung(&self) -> Vec<Id> {
        let stuck = self
            .running
            .iter()
            .filter(|(_, call)| call.holds > 0 || !call.waits.is_empty())
            .map(|(id, _)| *id);
        if self.waits.len() == self.pulled.len() { stuck.collect() } else { Vec::new() }
    }

    /// Returns the waits that the call leaves behind.
    pub fn end(&mut self, id: Id) -> Vec<Id> {
        let Some(call) = self.running.remove(&id) else { return Vec::new() };
        call.waits.iter().for_each(|wait| _ = self.end_wait(*wait));
        self.send(&FromWorker::Done { call: id, cpu_us: call.cpu.as_micros() as u64 });
        call.waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_refunds_only_cpu_time_that_its_reader_has_used() {
        let mut calls = Calls::default();
        calls.running.insert(1, Call { charged: Duration::from_millis(3), ..Call::default() });
        let wait = calls.wait(Some(1), Wait::Read(7)).unwrap();
        for left_ms in [1, 0] {
            calls.refund(wait, 10_000);
            assert_eq!(calls.running[&1].charged, Duration::from_millis(left_ms));
        }
    }
}
