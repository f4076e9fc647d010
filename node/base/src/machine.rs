//! The size of the machine, from which defaults are derived. It is read once, and respects the limits of the cgroup.

use std::{num::NonZero, sync::LazyLock, thread::available_parallelism};

use nix::sys::resource::{Resource, getrlimit};

use crate::metrics::memory_limit;

static CURRENT: LazyLock<Machine> = LazyLock::new(|| {
    let given = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|text| text.parse().ok());
    Machine {
        cores: given.or_else(|| available_parallelism().ok()).map_or(1, NonZero::get),
        memory_bytes: memory_limit().unwrap_or(2 << 30),
        open_files: getrlimit(Resource::RLIMIT_NOFILE).map_or(1_024, |(_, hard)| hard),
    }
});

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Machine {
    /// The threads that serve clients.
    pub cores: usize,
    pub memory_bytes: u64,
    /// The hard limit, to which a node raises the soft one.
    pub open_files: u64,
}

impl Machine {
    pub fn current() -> Self {
        *CURRENT
    }

    pub fn new(cores: usize, memory_bytes: u64, open_files: u64) -> Self {
        Self { cores, memory_bytes, open_files }
    }

    /// Raises a limit that suits two cores in proportion to the cores, as far as there are `bytes_each` of memory for it.
    pub fn scale(self, of_two_cores: usize, bytes_each: u64) -> usize {
        (of_two_cores * self.cores / 2).min(self.fitting(bytes_each)).max(of_two_cores)
    }

    /// How many times this size fits into the memory.
    pub fn fitting(self, bytes: u64) -> usize {
        usize::try_from(self.memory_bytes / bytes).unwrap_or(usize::MAX)
    }

    /// How many queues or sockets share one kind of work. Each serves four cores, and has buffers of its own.
    pub fn queues(self) -> usize {
        self.cores.div_ceil(4).min(self.fitting(256 << 20)).clamp(1, 32)
    }

    /// The parts into which a table is divided, so that cores rarely meet at one lock. It is a power of two.
    pub fn shards(self) -> usize {
        (8 * self.cores).next_power_of_two().max(16)
    }
}

pub fn cores() -> usize {
    CURRENT.cores
}

pub fn memory_bytes() -> u64 {
    CURRENT.memory_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_grow_with_the_cores_as_far_as_memory_allows() {
        let derived = |cores, memory_bytes| {
            let machine = Machine::new(cores, memory_bytes, 1 << 20);
            (machine.scale(8_192, 1 << 20), machine.queues(), machine.shards())
        };
        assert_eq!(derived(1, 128 << 20), (8_192, 1, 16));
        assert_eq!(derived(2, 256 << 30), (8_192, 1, 16));
        assert_eq!(derived(6, 16 << 30), (16_384, 2, 64));
        assert_eq!(derived(32, 256 << 30), (131_072, 8, 256));
        assert_eq!(derived(32, 512 << 20), (8_192, 2, 256));
    }
}
