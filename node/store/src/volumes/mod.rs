//! The disks of a node, and which of them has a key.
//!
//! A new key goes to the writable [`Volume`] that weighted rendezvous hashing picks for its partition. It stays there when
//! disks come and go: a lookup tries each volume that holds anything of the partition, which is usually one. A commit makes
//! the key [`outdated`] on all other volumes, present or not, so no earlier version is found again.
//!
//! | type | lives as long as |
//! | --- | --- |
//! | [`Slot`] | a path is in the configuration |
//! | [`Member`] | the content of a disk can be trusted, also while the disk is away |
//! | [`Volume`] | the disk is open |

mod label;
mod ledger;
mod member;
mod mounts;
mod outdated;
mod slot;
mod status;
mod volume;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use smallvec::SmallVec;
pub use starling_api::status::DiskStatus;
use starling_base::tasks::Tasks;
use starling_proto::{Key, UnixMs, cache::timeline::Start};
use tokio::time::{Instant, timeout_at};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::slot::VOLUME_DIRECTORY;
pub(crate) use self::{
    ledger::Ledger,
    volume::{Files, Volume},
};

use self::{member::Member, outdated::ALL_BODIES, slot::Slot};
use crate::{Body, CLOSE_TIMEOUT, CachedHead, DiskSettings, VolumeSettings, purges::Purges, tiers::Tiers};

/// A node starts without the disks that take longer to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of the data directory's volume.
const FIRST: u8 = 0;
/// The first byte of a body's id is the number of its volume, if it is one of these. Other ids belong to the first volume.
const NUMBERS: std::ops::Range<u8> = 128..NOWHERE;
/// The number of a body that began while no volume was open.
const NOWHERE: u8 = u8::MAX;

/// The members, for readers and fills.
#[derive(Default)]
pub(crate) struct Volumes {
    members: ArcSwap<Vec<Arc<Member>>>,
    /// Counts the numbers that were tried, and serialises changes of the members.
    numbered: Mutex<usize>,
    /// The segments of a volume stay readable when it closes.
    pub is_handed_over: AtomicBool,
}

impl Volumes {
    /// The volume of a body, while it is open.
    pub fn of(&self, body: u64) -> Option<Arc<Volume>> {
        self.members.load().iter().find(|member| member.number == number_of(body))?.volume.load_full()
    }

    /// The volume in the data directory, if that keeps bodies.
    pub fn first(&self) -> Option<Arc<Volume>> {
        self.of(0)
    }

    pub fn open(&self) -> Vec<Arc<Volume>> {
        self.members.load().iter().filter_map(|member| member.volume.load_full()).collect()
    }

    /// All volumes, unless one is away and may return with its objects.
    pub fn all_open(&self) -> Option<Vec<Arc<Volume>>> {
        let members = self.members.load();
        members
            .iter()
            .filter(|member| !member.is_forgotten())
            .map(|member| member.volume.load_full())
            .collect()
    }

    /// Whether bodies are kept in memory only.
    pub fn is_empty(&self) -> bool {
        self.members.load().iter().all(|member| member.volume.load().is_none())
    }

    /// The open volumes that may have `key`, the likeliest first.
    pub fn holders(&self, key: &Key) -> SmallVec<Arc<Volume>, 2> {
        let members = self.members.load();
        let holders = members.iter().filter(|member| member.may_hold(key));
        let mut holders: SmallVec<_, 2> = holders.filter_map(|member| member.volume.load_full()).collect();
        holders.sort_by_key(|volume| volume.distance(key));
        holders
    }

    /// Makes a unique number the id of a new body, which chooses its volume. It prefers that of the body `beside`.
    pub fn place(&self, unique: u64, key: &Key, beside: Option<u64>) -> u64 {
        let rank = |volume: &Arc<Volume>| {
            (!volume.is_writable(), beside.map(number_of) != Some(volume.member.number), volume.distance(key))
        };
        let best = self.members.load().iter().filter_map(|member| member.volume.load_full()).min_by_key(rank);
        match best.map_or(NOWHERE, |volume| volume.member.number) {
            FIRST => unique,
            number => (u64::from(number) << 56) | (unique & (u64::MAX >> 8)),
        }
    }

    /// Whether a body cannot be read or completed where it is, while another volume could take it.
    pub fn is_stranded(&self, body: &Body) -> bool {
        let serves = |volume: Arc<Volume>| volume.is_writable() || (volume.is_readable() && body.is_whole());
        !body.is_inline()
            && !self.of(body.id()).is_some_and(serves)
            && self.open().iter().any(|volume| volume.is_writable())
            && !body.is_arriving()
    }

    /// Outdates one record.
    pub fn outdate_body(&self, key: Key, body: u64) {
        let members = self.members.load();
        if let Some(member) = members.iter().find(|member| member.number == number_of(body)) {
            member.outdated.add(key, body);
        }
    }

    /// Outdates all records of a key, except on the volume of the body `kept`.
    pub fn outdate_key(&self, key: Key, kept: Option<u64>) {
        for member in self.members.load().iter() {
            if kept.map(number_of) != Some(member.number) && member.may_hold(&key) {
                member.outdated.add(key, ALL_BODIES);
            }
        }
    }

    /// Outdates all that lies outside the data directory, whose purges are lost.
    pub fn outdate_others(&self) {
        let members = self.members.load();
        members.iter().filter(|member| member.number != FIRST).for_each(|member| member.outdated.add_all());
    }

    fn add(&self, member: Member) -> Arc<Member> {
        let (member, mut members) = (Arc::new(member), Vec::clone(&self.members.load()));
        members.retain(|other| other.number != member.number && !other.is_forgotten());
        members.push(member.clone());
        self.members.store(Arc::new(members));
        member
    }

    /// Adds a member for an empty disk, and claims it. Numbers are used in turn, since bodies in memory outlast their
    /// volume. If none is free, a disk that is away loses its own.
    fn enrol(&self) -> Option<Arc<Member>> {
        let mut numbered = self.numbered.lock();
        let members = self.members.load_full();
        let is_free = |number: &u8| members.iter().all(|member| member.number != *number);
        let free = NUMBERS.cycle().skip(*numbered).take(NUMBERS.len()).find(is_free);
        let number = free.or_else(|| Some(members.iter().find(|member| member.claim())?.number))?;
        *numbered = usize::from(number - NUMBERS.start) + 1;
        Some(self.add(Member::claimed(number, rand::random())))
    }
}

fn number_of(body: u64) -> u8 {
    Some(body.to_be_bytes()[0]).filter(|number| *number >= NUMBERS.start).unwrap_or(FIRST)
}

/// Opens and closes volumes as the configuration and the disks change.
pub(crate) struct Disks {
    tiers: Arc<Tiers>,
    purges: Arc<Purges>,
    ledger: Arc<Ledger>,
    /// As of the start. The slots have the current list of volumes.
    settings: DiskSettings,
    opened: (UnixMs, Instant),
    slots: Mutex<Vec<Arc<Slot>>>,
    /// Cancelled once a disk beside the data directory is configured.
    has_several: CancellationToken,
    /// Apart from the store's, so that a hung disk does not keep the data directory from closing.
    tasks: TaskTracker,
}

impl Disks {
    pub fn new(
        tiers: Arc<Tiers>,
        purges: Arc<Purges>,
        mut ledger: Ledger,
        settings: DiskSettings,
        now: UnixMs,
    ) -> Arc<Self> {
        for member in ledger.take_members() {
            tiers.volumes.add(member);
        }
        let (slots, has_several, tasks) = Default::default();
        let (ledger, opened) = (Arc::new(ledger), (now, Instant::now()));
        Arc::new(Self { tiers, purges, ledger, settings, opened, slots, has_several, tasks })
    }

    /// Opens the configured disks. The `tasks` use the data directory.
    pub async fn start(self: &Arc<Self>, tasks: &TaskTracker, stop: &CancellationToken) {
        self.configure(&self.settings.volumes);
        let (slots, deadline) = (self.slots.lock().clone(), Instant::now() + OPEN_TIMEOUT);
        for slot in slots {
            let _ = timeout_at(deadline, slot.tried.cancelled()).await;
        }
        self.ledger.update(&self.tiers).await;
        let run = self.ledger.clone().run(self.tiers.clone(), self.has_several.clone(), stop.clone());
        tasks.keep("volume ledger", stop, run);
    }

    /// Begins to open and close disks, so that these are in use.
    pub fn configure(self: &Arc<Self>, wanted: &[VolumeSettings]) {
        let mut slots = self.slots.lock();
        slots.retain(|slot| !slot.closed.is_cancelled());
        slots.iter().filter(|slot| !wanted.contains(&slot.settings)).for_each(|slot| slot.stop.cancel());
        for settings in wanted.iter().filter(|_| !self.tasks.is_closed()) {
            self.has_several.cancel();
            let former = slots.iter().position(|slot| slot.settings.path == settings.path);
            if former.is_none_or(|at| slots[at].stop.is_cancelled()) {
                let (former, slot) = (former.map(|at| slots.remove(at)), Slot::new(settings.clone()));
                self.tasks.keep("volume", &slot.stop, slot.clone().run(self.clone(), former));
                slots.push(slot);
            }
        }
    }

    /// Closes the disks that answer.
    pub async fn close(self: &Arc<Self>) {
        self.tasks.close();
        self.configure(&[]);
        let (slots, deadline) = (self.slots.lock().clone(), Instant::now() + CLOSE_TIMEOUT / 2);
        for slot in &slots {
            let _ = timeout_at(deadline, slot.closed.cancelled()).await;
        }
        if slots.iter().any(|slot| !slot.closed.is_cancelled()) {
            // The records in a hung disk's queue are never written. Their objects are pinned in memory.
            for (_, held) in self.tiers.memory.heads().flatten() {
                if let CachedHead::Ready(variants) = held {
                    variants.objects.iter().for_each(|object| self.tiers.outdate_replaced(object));
                }
            }
        }
    }

    /// Records in the data directory what each disk has missed.
    pub async fn close_ledger(&self) {
        self.ledger.close(&self.tiers).await;
    }

    /// The start of this process.
    fn started(&self) -> Start {
        Start { run: self.ledger.start, at_ms: self.opened.0 }
    }

    pub fn now(&self) -> UnixMs {
        self.opened.0 + self.opened.1.elapsed().as_millis() as u64
    }
}

/// A member and its open volume refer to each other.
impl Drop for Volumes {
    fn drop(&mut self) {
        self.members.load().iter().for_each(|member| member.volume.store(None));
    }
}
