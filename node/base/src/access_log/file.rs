//! The thread that writes the access log to a file or to standard output.

use std::{
    fs::OpenOptions,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::Duration,
};

use parking_lot::Mutex;

use super::{Batch, LineQueue, QueueLimits};

const BATCH_BYTES: usize = 128 << 10;
const LINGER: Duration = Duration::from_millis(10);

pub(super) struct LogFile {
    shared: Arc<Shared>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    queue: LineQueue,
    written: AtomicU64,
    dropped: AtomicU64,
}

impl LogFile {
    pub fn open(file: Option<PathBuf>, lines_max: usize) -> io::Result<Self> {
        let out = open(file.as_deref())?;
        let queue = LineQueue::new(QueueLimits { lines_max, batch_bytes: BATCH_BYTES, linger: LINGER });
        let shared = Arc::new(Shared { queue, written: AtomicU64::new(0), dropped: AtomicU64::new(0) });
        let writer = std::thread::Builder::new().name("access-log".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || shared.write_out(file.as_deref(), out)
        })?;
        Ok(Self { shared, writer: Mutex::new(Some(writer)) })
    }

    pub fn push(&self, line: &[u8]) {
        if !self.shared.queue.push(line) {
            self.shared.dropped.fetch_add(1, Relaxed);
        }
    }

    pub fn reopen(&self) {
        self.shared.queue.flush();
    }

    pub fn close(&self) {
        self.shared.queue.close();
        if let Some(writer) = self.writer.lock().take() {
            // A writer that panicked has nothing left to flush.
            let _ = writer.join();
        }
    }

    pub fn counts(&self) -> (u64, u64) {
        (self.shared.written.load(Relaxed), self.shared.dropped.load(Relaxed))
    }
}

impl Drop for LogFile {
    fn drop(&mut self) {
        self.shared.queue.close();
    }
}

impl Shared {
    /// A failure is reported once, and writing goes on: the disk may have room again.
    fn write_out(&self, file: Option<&Path>, mut out: Box<dyn Write + Send>) {
        let (mut batch, mut is_open, mut is_failing) = (Batch::default(), true, false);
        while is_open {
            is_open = self.queue.take(&mut batch);
            if batch.is_flushed {
                match open(file) {
                    Ok(new) => (out, is_failing) = (new, false),
                    Err(error) => {
                        tracing::error!(%error, ?file, "the access log cannot be opened anew; the old file is kept");
                    }
                }
            }
            // A failed write may have left half a line, which must not spoil the next one.
            let parts: [&[u8]; 2] = [if is_failing { b"\n" } else { b"" }, &batch.text];
            let result = parts.iter().try_for_each(|part| out.write_all(part)).and_then(|()| out.flush());
            if let (Err(error), false) = (&result, is_failing) {
                tracing::error!(%error, ?file, "the access log cannot be written");
            }
            is_failing = result.is_err();
            let counter = if is_failing { &self.dropped } else { &self.written };
            counter.fetch_add(batch.lines as u64, Relaxed);
        }
    }
}

fn open(file: Option<&Path>) -> io::Result<Box<dyn Write + Send>> {
    Ok(match file {
        Some(file) => Box::new(OpenOptions::new().create(true).append(true).open(file)?),
        None => Box::new(io::stdout()),
    })
}
