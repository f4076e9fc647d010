//! The database of a Raft group.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use parking_lot::{MappedMutexGuard, MutexGuard};
use starling_cluster::region::{Database, Family, LoadError, Storage, Visit, Write};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::process::Process;

type Families = [BTreeMap<Vec<u8>, Vec<u8>>; 2];

#[derive(Clone, Default)]
pub struct Files {
    current: Families,
    durable: Families,
    unsynced: Vec<Vec<Write>>,
    noted_writes: u64,
}

pub struct MemoryStorage {
    pub process: &'static Process,
    pub lock: Arc<Mutex<()>>,
}

struct Opened {
    process: &'static Process,
    _lock: OwnedMutexGuard<()>,
}

impl Files {
    /// Some of the batches that were not synced have reached the disk, in their order.
    pub fn lose_power(&mut self) {
        self.unsynced.truncate(rand::random_range(0..=self.unsynced.len()));
        self.sync();
        self.current = self.durable.clone();
    }

    fn sync(&mut self) {
        self.unsynced.drain(..).for_each(|batch| apply(&mut self.durable, batch));
    }
}

impl Storage for MemoryStorage {
    fn open(&self, _: &Path) -> Result<Box<dyn Database>, LoadError> {
        let lock = self
            .lock
            .clone()
            .try_lock_owned()
            .map_err(|_| LoadError::Failed(io::Error::other("the database is locked")))?;
        let opened = Opened { process: self.process, _lock: lock };
        opened.sync().map_err(LoadError::Failed)?;
        Ok(Box::new(opened))
    }

    fn destroy(&self, _: &Path) -> io::Result<()> {
        Err(io::Error::other("the node takes its log for damaged, but no simulated fault damages one"))
    }
}

impl Opened {
    fn files(&self) -> MappedMutexGuard<'_, Files> {
        MutexGuard::map(self.process.machine().disk.content.lock(), |content| &mut content.raft)
    }
}

impl Database for Opened {
    fn get(&self, family: Family, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.files().current[family as usize].get(key).cloned())
    }

    fn scan(&self, family: Family, first: &[u8], visit: Visit<'_>) -> Result<(), LoadError> {
        for (key, value) in self.files().current[family as usize].range(first.to_vec()..) {
            if !visit(key, value).map_err(LoadError::Failed)? {
                break;
            }
        }
        Ok(())
    }

    fn last(&self, family: Family) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        Ok(self.files().current[family as usize]
            .last_key_value()
            .map(|(key, value)| (key.clone(), value.clone())))
    }

    fn write(&self, writes: Vec<Write>, synced: bool) -> io::Result<()> {
        self.process.machine().disk.check_space()?;
        apply(&mut self.files().current, writes.clone());
        self.files().unsynced.push(writes);
        if synced { self.sync() } else { Ok(()) }
    }

    fn sync(&self) -> io::Result<()> {
        self.process.machine().disk.check_space()?;
        self.process.syncs.fetch_add(1, Relaxed);
        self.files().sync();
        Ok(())
    }

    fn note_synced(&self, writes: u64) {
        self.files().noted_writes = writes;
    }

    fn has_lost_some(&self, writes: u64) -> bool {
        writes < self.files().noted_writes
    }
}

fn apply(families: &mut Families, batch: Vec<Write>) {
    for write in batch {
        match write {
            Write::Put(family, key, value) => drop(families[family as usize].insert(key, value)),
            Write::Delete(family, key) => drop(families[family as usize].remove(&key)),
            Write::DeleteRange(family, from, to) => {
                families[family as usize].retain(|key, _| !(&from..&to).contains(&key))
            }
        }
    }
}
