//! The RocksDB with this node's history and its copies of other nodes' histories. All calls block.
//!
//! | key | value |
//! | --- | --- |
//! | table, node id, start of the interval (big-endian) | a [`Block`] |
//! | [`LEDGERS`], month (big-endian) | a [`Ledger`] |
//! | [`HEADS`], node id | a [`Head`] |
//!
//! Writes are not synced: they survive the death of the process, and a power cut loses the last ones. The database is
//! apart from the store's index, so that its failures never refuse a purge. After an error it is opened again, and a
//! damaged one is replaced.

use std::{
    ops::{ControlFlow, Range},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{DB, DBCompressionType, IteratorMode, LogLevel, Options, ReadOptions, WriteBatch};
use serde::{Deserialize, Serialize};
use starling_proto::NodeId;
use starling_rocksdb::{formats, synced::is_damage};

use super::{
    Error, codec,
    counts::Block,
    table::TABLES,
    usage::{Ledger, Month},
};

const LEDGERS: u8 = HEADS - 1;
const HEADS: u8 = u8::MAX;
const REOPEN_AFTER: Duration = Duration::from_secs(5);
/// A run ends after this many bytes, so that it holds up no other calls.
const RUN_BYTES: usize = 64 << 10;

/// One number for each table.
pub(super) type PerTable = [u64; TABLES.len()];

/// The node that wrote a history. The mesh forgets dead nodes, so this is stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Source {
    pub name: String,
    pub region: String,
    pub pop: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Head {
    source: Source,
    /// The start of the block that was written last. A copy has no gap before it.
    cursors: PerTable,
}

/// Blocks to send to a replica.
#[derive(Serialize, Deserialize)]
pub(super) struct Batch {
    pub source: Source,
    pub runs: Vec<Run>,
}

/// Consecutive blocks of one table.
#[derive(Serialize, Deserialize)]
pub(super) struct Run {
    pub table: usize,
    /// The replica must have all blocks before this time.
    pub from: u64,
    pub blocks: Vec<(u64, Bytes)>,
    /// Whether later blocks were left out.
    pub has_more: bool,
}

pub(super) struct Database {
    dir: PathBuf,
    state: Mutex<State>,
    /// Held for each read-modify-write.
    writing: Mutex<()>,
    /// Counts the writes to each table of this node's history.
    revisions: [AtomicU64; TABLES.len()],
}

enum State {
    Unopened,
    Open(Arc<DB>),
    Failed(rocksdb::Error, Instant),
    Closed,
}

impl Database {
    pub fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            state: Mutex::new(State::Unopened),
            writing: Mutex::new(()),
            revisions: Default::default(),
        }
    }

    /// Adds `block` to the interval around `time` in all of `tables`, or in none. Returns the bytes written.
    pub fn add<B: Block>(
        &self,
        (node, source): (NodeId, &Source),
        tables: Range<usize>,
        time: u64,
        block: &B,
    ) -> Result<usize, Error> {
        let bytes = self.update(node, source, |db, writes, cursors| {
            for table in tables.clone() {
                cursors[table] = TABLES[table].start_of(time);
                let key = block_key(table, node, cursors[table]);
                let mut sum: B = read(db, &key)?;
                sum.merge(block);
                writes.put(key, codec::encode(&sum)?);
            }
            Ok(writes.size_in_bytes())
        })?;
        for revision in &self.revisions[tables] {
            revision.fetch_add(1, SeqCst);
        }
        Ok(bytes)
    }

    /// Stores the runs of `node` that leave no gap. Returns how far the copy reaches now.
    pub fn accept(&self, node: NodeId, Batch { source, runs }: Batch) -> Result<PerTable, Error> {
        self.update(node, &source, |_, writes, cursors| {
            for run in runs {
                let Some(cursor) = cursors.get_mut(run.table).filter(|cursor| run.from <= **cursor) else {
                    continue;
                };
                for (start, block) in run.blocks {
                    writes.put(block_key(run.table, node, start), block);
                    *cursor = start;
                }
            }
            Ok(*cursors)
        })
    }

    /// The first blocks that start within `time`.
    pub fn run(&self, node: NodeId, table: usize, time: Range<u64>) -> Result<Run, Error> {
        let mut run = Run { table, from: time.start, blocks: Vec::new(), has_more: false };
        let mut bytes = 0;
        self.scan(node, table, time, |start, block| {
            // The replica may have the first block already, so a run needs two to advance.
            run.has_more = bytes > RUN_BYTES && run.blocks.len() > 1;
            if run.has_more {
                return Ok(ControlFlow::Break(()));
            }
            bytes += block.len();
            run.blocks.push((start, Bytes::copy_from_slice(block)));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(run)
    }

    /// Visits the blocks that start within `time`, the oldest first.
    pub fn scan(
        &self,
        node: NodeId,
        table: usize,
        time: Range<u64>,
        mut visit: impl FnMut(u64, &[u8]) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        self.with(|db| {
            let mut options = ReadOptions::default();
            options.set_iterate_range(block_key(table, node, time.start)..block_key(table, node, time.end));
            for entry in db.iterator_opt(IteratorMode::Start, options) {
                let (key, block) = entry?;
                let start = key.last_chunk().map_or(0, |start| u64::from_be_bytes(*start));
                if visit(start, &block)?.is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    /// The nodes whose histories are here.
    pub fn sources(&self) -> Result<Vec<(NodeId, Source)>, Error> {
        if !self.exists() {
            return Ok(Vec::new());
        }
        Ok(self.with(heads)?.into_iter().map(|(node, head)| (node, head.source)).collect())
    }

    pub fn ledger(&self, month: Month) -> Result<Ledger, Error> {
        if !self.exists() {
            return Ok(Ledger::default());
        }
        self.with(|db| read(db, &ledger_key(month)))
    }

    /// Merges a ledger into the stored one, and returns the result.
    pub fn merge_ledger(&self, month: Month, ledger: &Ledger) -> Result<Ledger, Error> {
        let _writing = self.writing.lock();
        let mut merged = self.ledger(month)?;
        if !ledger.0.is_empty() {
            merged.merge(ledger);
            self.with(|db| Ok(db.put(ledger_key(month), codec::encode(&merged)?)?))?;
        }
        Ok(merged)
    }

    /// Deletes the blocks and ledgers that are past their retention, and the nodes that have none left.
    pub fn expire(&self, now: u64) -> Result<(), Error> {
        if !self.exists() {
            return Ok(());
        }
        let oldest = TABLES.map(|table| table.start_of(now.saturating_sub(table.retention)));
        let _writing = self.writing.lock();
        self.with(|db| {
            let mut writes = WriteBatch::default();
            writes.delete_range(ledger_key(Month::default()), ledger_key(Month::of(now).oldest_kept()));
            for (node, head) in heads(db)? {
                for (table, oldest) in oldest.iter().enumerate() {
                    writes.delete_range(block_key(table, node, 0), block_key(table, node, *oldest));
                }
                if head.cursors.iter().zip(&oldest).all(|(cursor, oldest)| cursor < oldest) {
                    writes.delete(head_key(node));
                }
            }
            Ok(db.write(writes)?)
        })
    }

    /// A node that never had anything to store has no database.
    pub fn exists(&self) -> bool {
        self.dir.exists()
    }

    /// This call does not block.
    pub fn revisions(&self) -> PerTable {
        self.revisions.each_ref().map(|revision| revision.load(SeqCst))
    }

    pub fn close(&self) {
        *self.state.lock() = State::Closed;
    }

    /// Writes blocks and their node's head in one step.
    fn update<T>(
        &self,
        node: NodeId,
        source: &Source,
        change: impl FnOnce(&DB, &mut WriteBatch, &mut PerTable) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let _writing = self.writing.lock();
        self.with(|db| {
            let Head { mut cursors, .. } = read(db, &head_key(node))?;
            let mut writes = WriteBatch::default();
            let result = change(db, &mut writes, &mut cursors)?;
            if !writes.is_empty() {
                writes.put(head_key(node), codec::encode(&Head { source: source.clone(), cursors })?);
                db.write(writes)?;
            }
            Ok(result)
        })
    }

    fn with<T>(&self, work: impl FnOnce(&DB) -> Result<T, Error>) -> Result<T, Error> {
        let db = self.open()?;
        let result = work(&db);
        if let Err(Error::Database(error)) = &result {
            let mut state = self.state.lock();
            if matches!(*state, State::Open(_)) {
                *state = State::Failed(error.clone(), Instant::now());
            }
        }
        result
    }

    fn open(&self) -> Result<Arc<DB>, Error> {
        let mut state = self.state.lock();
        let opened = match &*state {
            State::Open(db) => return Ok(Arc::clone(db)),
            State::Closed => return Err(Error::Unavailable("it is stopping".to_owned())),
            State::Failed(error, at) if at.elapsed() < REOPEN_AFTER => return Err(error.clone().into()),
            State::Failed(error, _) if is_damage(error) => Err(error.clone()),
            State::Failed(..) | State::Unopened => DB::open(&options(), &self.dir),
        };
        let opened = opened.or_else(|error| self.replace_if_damaged(error)).map(Arc::new);
        *state = opened.clone().map_or_else(|error| State::Failed(error, Instant::now()), State::Open);
        Ok(opened?)
    }

    fn replace_if_damaged(&self, error: rocksdb::Error) -> Result<DB, rocksdb::Error> {
        if !is_damage(&error) {
            return Err(error);
        }
        tracing::warn!(%error, dir = %self.dir.display(), "the analytics are damaged, and start empty");
        DB::destroy(&options(), &self.dir)?;
        DB::open(&options(), &self.dir)
    }
}

fn options() -> Options {
    let mut tables = formats::tables();
    tables.disable_cache();
    tables.set_block_size(32 << 10);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&tables);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(1 << 20);
    options.set_max_bytes_for_level_base(8 << 20);
    options.set_target_file_size_base(8 << 20);
    options.set_max_manifest_file_size(1 << 20);
    options.set_manifest_preallocation_size(64 << 10);
    options.set_max_open_files(32);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(1);
    options
}

fn read<T: Default + serde::de::DeserializeOwned>(db: &DB, key: &[u8]) -> Result<T, Error> {
    db.get_pinned(key)?.map_or_else(|| Ok(T::default()), |bytes| codec::decode(&bytes))
}

fn heads(db: &DB) -> Result<Vec<(NodeId, Head)>, Error> {
    let mut heads = Vec::new();
    for entry in db.iterator(IteratorMode::From(&[HEADS], rocksdb::Direction::Forward)) {
        let (key, head) = entry?;
        if let Some(node) = key.last_chunk() {
            heads.push((NodeId::from_bytes(*node), codec::decode(&head)?));
        }
    }
    Ok(heads)
}

fn block_key(table: usize, node: NodeId, start: u64) -> Vec<u8> {
    [&[table as u8][..], node.as_bytes(), &start.to_be_bytes()].concat()
}

fn ledger_key(month: Month) -> Vec<u8> {
    [&[LEDGERS][..], &month.to_be_bytes()].concat()
}

fn head_key(node: NodeId) -> Vec<u8> {
    [&[HEADS][..], node.as_bytes()].concat()
}
