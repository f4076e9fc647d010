//! Versioned objects whose correct bodies follow from their targets and heads.

use std::{
    net::SocketAddr,
    ops::AddAssign,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use starling_tests::{Node, Reply, Request, TestOrigin, content, try_send};
use tokio::task::JoinSet;

/// The version in which an object was sent; head and body must agree on it.
const VERSION: &str = "x-version";

/// The node's port changes with a restart; the name it is asked by must not.
const HOST: &str = "www.example.org";

/// Numbered objects of one length. Each version has other bodies.
pub struct Dataset {
    objects: usize,
    length: usize,
    /// Bodies are windows into these bytes, so a dataset takes no more memory than two objects.
    base: Bytes,
    version: Arc<AtomicU64>,
    /// Versions before this were purged.
    oldest: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// Correct, from the cache.
    pub hits: usize,
    /// Correct, from the origin.
    pub misses: usize,
    /// Framed as whole, and wrong or purged.
    pub wrong: usize,
    /// No complete response.
    pub failed: usize,
}

impl Dataset {
    pub fn new(objects: usize, length: usize) -> Self {
        let base = content(objects as u64, 2 * length + 8 * objects);
        Self { objects, length, base, version: Arc::default(), oldest: AtomicU64::new(0) }
    }

    /// From now on the origin answers with this version.
    pub fn turn_to(&self, version: u64) {
        self.version.store(version, Ordering::SeqCst);
    }

    /// From now on an older version is a wrong answer.
    pub fn nothing_before(&self, version: u64) {
        self.oldest.store(version, Ordering::SeqCst);
    }

    /// The right body of an object in a version.
    pub fn body(&self, object: usize, version: u64) -> Bytes {
        body(&self.base, self.length, object, version)
    }

    /// An origin that answers `/OBJECT` in the present version.
    pub async fn origin(&self) -> TestOrigin {
        let (base, length, version) = (self.base.clone(), self.length, self.version.clone());
        TestOrigin::start(move |request| {
            let version = version.load(Ordering::SeqCst);
            match request.path().trim_start_matches('/').parse() {
                Ok(object) => {
                    let etag = format!("\"{object}-{version}\"");
                    Reply::file(request, body(&base, length, object, version), &etag)
                        .header(VERSION, &version.to_string())
                }
                Err(_) => Reply::new(404),
            }
        })
        .await
    }

    pub async fn read(&self, node: &Node, object: usize) -> Audit {
        self.read_at(node.http(), object).await
    }

    /// Reads one object from the node at this address.
    pub async fn read_at(&self, address: SocketAddr, object: usize) -> Audit {
        let Ok(response) = try_send(address, Request::get(&format!("/{object}")).host(HOST)).await else {
            return Audit { failed: 1, ..Audit::default() };
        };
        if response.status != 200 {
            return Audit { failed: 1, ..Audit::default() };
        }
        let version = response.header(VERSION).and_then(|version| version.parse().ok());
        let oldest = self.oldest.load(Ordering::SeqCst);
        let right =
            version.is_some_and(|version| version >= oldest && response.body == self.body(object, version));
        match (right, response.is_hit()) {
            (false, _) => Audit { wrong: 1, ..Audit::default() },
            (true, true) => Audit { hits: 1, ..Audit::default() },
            (true, false) => Audit { misses: 1, ..Audit::default() },
        }
    }

    /// Reads all objects, some at a time.
    pub async fn read_all(self: &Arc<Self>, node: &Node, at_a_time: usize) -> Audit {
        let mut readers = JoinSet::new();
        let address = node.http();
        for reader in 0..at_a_time {
            let dataset = self.clone();
            readers.spawn(async move {
                let mut sum = Audit::default();
                for object in (reader..dataset.objects).step_by(at_a_time) {
                    sum += dataset.read_at(address, object).await;
                }
                sum
            });
        }
        readers.join_all().await.into_iter().fold(Audit::default(), |mut sum, one| {
            sum += one;
            sum
        })
    }
}

impl AddAssign for Audit {
    fn add_assign(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.wrong += other.wrong;
        self.failed += other.failed;
    }
}

fn body(base: &Bytes, length: usize, object: usize, version: u64) -> Bytes {
    let shift = (version as usize * 4099) % length;
    let from = 8 * object + shift;
    base.slice(from..from + length)
}
