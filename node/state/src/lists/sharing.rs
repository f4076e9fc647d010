//! One node downloads an MMDB file and the others copy it, because vendors limit the downloads of an account.
//!
//! 1. A node whose copy is due asks the first few live nodes, in the order of their ids. `turns` decides on their reports.
//! 2. Before a download, it reports that it is downloading, and only then asks all live nodes. Of two nodes that do so
//!    at once, at least one sees the other and waits.
//!
//! No turn is stored, so that of a node ends with the node. A partition costs one more download.

use std::{collections::BTreeMap, os::unix::fs::FileExt, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};
use starling_base::{clock::unix_ms, tasks::spawn_blocking, trust::Trust};
use starling_link::rpc::{CallError, Nodes, Rpc};
use starling_proto::{
    Backoff, NodeId,
    wire::{Call, Reply},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    downloads::{self, BYTES_MAX, Edition, GeoSource, URLS_MAX},
    fetch::FetchError,
    turns::{Activity, PeerReport, Report, Step, next_step},
};

const FIRST_ASKED: usize = 8;
const POLLS: Backoff = Backoff::from_millis(50, 2_000);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_BYTES: u64 = 1 << 20;
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// Nodes that are silent, or not known yet, may have the file. They delay a download for this long.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The limit on waiting, downloading and copying together.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3_600);

/// It travels as JSON in a [`Call::Admin`], which earlier releases refuse. A mark stands for the URL and its credentials.
#[derive(Clone, Serialize, Deserialize)]
enum Request {
    /// The reply is a [`Report`] in JSON.
    #[serde(rename = "geo_report")]
    Report { mark: String },
    /// The reply has the file's bytes.
    #[serde(rename = "geo_chunk")]
    Chunk { mark: String, edition: Edition, offset: u64 },
}

impl Rpc for Request {
    type Reply = Vec<u8>;

    fn into_call(self) -> Call {
        Call::Admin(serde_json::to_vec(&self).expect("a request is JSON").into())
    }

    fn read(reply: Reply) -> Result<Vec<u8>, CallError> {
        if let Reply::Admin(bytes) = reply { Ok(bytes.to_vec()) } else { Err(CallError::OtherReply) }
    }
}

/// A cheap handle to the node's copies of the files at `geo.urls`.
#[derive(Clone)]
pub struct GeoFiles(Arc<Inner>);

struct Inner {
    data: PathBuf,
    /// `None` on a standalone node.
    nodes: Option<Nodes>,
    trust: Trust,
    /// By the marks of the current URLs.
    activities: Mutex<BTreeMap<String, Activity>>,
}

/// A copy that is due.
struct Renewal<'a> {
    url: &'a str,
    mark: String,
    file: PathBuf,
    own: Option<Edition>,
    refresh_ms: u64,
    began: Instant,
}

impl GeoFiles {
    pub fn new(data: PathBuf, nodes: Option<Nodes>, trust: Trust) -> Self {
        Self(Arc::new(Inner { data, nodes, trust, activities: Mutex::default() }))
    }

    /// Forgets the former URLs. It must follow a cancelled [`Self::renew`], for which peers would go on waiting.
    pub fn reset(&self, source: &GeoSource) {
        self.0.activities.lock().clear();
        source.remove_others(&self.0.data);
    }

    /// Renews the copy of one URL if it is due, and returns whether it was. An error leaves the former copy.
    #[starling_base::boxed]
    pub async fn renew(&self, source: &GeoSource, index: usize) -> Result<bool, String> {
        let url = source.urls[index].as_str();
        let mark = downloads::mark_of(url);
        let file = downloads::copy(&self.0.data, index);
        let own = downloads::open(&file, &mark).map(|(_, edition)| edition);
        if own.is_some_and(|own| own.is_fresh(source.refresh_ms, unix_ms())) {
            return Ok(false);
        }

        let renewal = Renewal { url, mark, file, own, refresh_ms: source.refresh_ms, began: Instant::now() };
        let outcome = timeout(RENEWAL_TIMEOUT, self.obtain(&renewal)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(FetchError::io("no other node delivers it in time")));
        let activity = match &outcome {
            Ok(()) | Err(FetchError::Io(_)) => Activity::Idle,
            Err(refusal) => Activity::Refused(refusal.to_string()),
        };
        self.set_activity(&renewal, activity);
        outcome.map(|()| true).map_err(|error| error.to_string())
    }

    fn set_activity(&self, renewal: &Renewal<'_>, activity: Activity) {
        self.0.activities.lock().insert(renewal.mark.clone(), activity);
    }

    async fn obtain(&self, renewal: &Renewal<'_>) -> Result<(), FetchError> {
        let file = renewal.file.clone();
        let Some(nodes) = &self.0.nodes else { return downloads::download(renewal.url, file).await };
        let mut polls = POLLS;
        self.set_activity(renewal, Activity::Waiting);
        loop {
            let mut step = self.ask_peers(nodes, renewal, FIRST_ASKED).await;
            if step == Step::Download {
                self.set_activity(renewal, Activity::Downloading);
                step = self.ask_peers(nodes, renewal, usize::MAX).await;
            }
            match step {
                Step::Download => return downloads::download(renewal.url, file).await,
                Step::CopyFrom(node, edition) => {
                    return copy_from(nodes, node, edition, renewal).await.map_err(|why| {
                        FetchError::Io(format!("the copy from {}: {why}", (nodes.view)().name_of(&node)))
                    });
                }
                Step::Fail(why) => return Err(FetchError::Unusable(why)),
                Step::Wait => self.set_activity(renewal, Activity::Waiting),
            }
            sleep(polls.advance()).await;
        }
    }

    async fn ask_peers(&self, nodes: &Nodes, renewal: &Renewal<'_>, peers_max: usize) -> Step {
        let mut knows_all = self.0.trust.is_caught_up();
        let me = (nodes.view)().me;
        let request = Request::Report { mark: renewal.mark.clone() };
        let mut peers = Vec::new();
        for (node, reply) in nodes.ask_all(live_peers(nodes, peers_max), request, REPORT_TIMEOUT).await {
            match reply.map(|json| serde_json::from_slice::<Report>(&json)) {
                Ok(Ok(report)) => peers.push(PeerReport { node, ranks_earlier: node < me, report }),
                // A node of another release downloads for itself.
                Ok(Err(_)) | Err(CallError::EarlierRelease | CallError::Failed(_)) => {}
                Err(_) => knows_all = false,
            }
        }

        // The holders of a file share the work, and a failed copy is not always tried at the same one.
        peers.shuffle(&mut rand::rng());
        match next_step(renewal.own, &peers, renewal.refresh_ms, unix_ms()) {
            Step::Download if !knows_all && renewal.began.elapsed() < SILENCE_MAX => Step::Wait,
            step => step,
        }
    }

    /// Whether the message of a [`Call::Admin`] is for [`Self::answer`].
    pub fn handles(message: &[u8]) -> bool {
        message.starts_with(br#"{"geo_"#)
    }

    /// Answers the request of a peer. The error is a message for the operator.
    #[starling_base::boxed]
    pub async fn answer(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        let request: Request = serde_json::from_slice(message).map_err(|error| error.to_string())?;
        let this = self.clone();
        spawn_blocking(move || this.read_reply(request)).await.map_err(|error| error.to_string())?
    }

    fn read_reply(&self, request: Request) -> Result<Vec<u8>, String> {
        let open = |mark: &str| {
            let files = (0..URLS_MAX).map(|index| downloads::copy(&self.0.data, index));
            files
                .filter_map(|file| downloads::open(&file, mark))
                .max_by_key(|(_, edition)| edition.downloaded_ms)
        };
        match request {
            Request::Report { mark } => {
                // In the other order, a download that ends in between would show in neither.
                let activity = self.0.activities.lock().get(&mark).cloned().unwrap_or_default();
                let edition = open(&mark).map(|(_, edition)| edition);
                serde_json::to_vec(&Report { activity, edition }).map_err(|error| error.to_string())
            }
            Request::Chunk { mark, edition, offset } => {
                let (file, _) =
                    open(&mark).filter(|(_, own)| *own == edition).ok_or("its file has changed")?;
                let mut chunk = vec![0; edition.bytes.saturating_sub(offset).min(CHUNK_BYTES) as usize];
                file.read_exact_at(&mut chunk, offset).map_err(|error| error.to_string())?;
                Ok(chunk)
            }
        }
    }
}

fn live_peers(nodes: &Nodes, peers_max: usize) -> Vec<NodeId> {
    let view = (nodes.view)();
    let live = view.members.iter().filter(|(id, member)| **id != view.me && member.status.is_in_ring());
    live.map(|(id, _)| *id).take(peers_max).collect()
}

async fn copy_from(
    nodes: &Nodes,
    node: NodeId,
    edition: Edition,
    renewal: &Renewal<'_>,
) -> Result<(), String> {
    if edition.bytes > BYTES_MAX as u64 {
        return Err(format!("it exceeds {} MiB", BYTES_MAX >> 20));
    }
    let mut body: Vec<u8> = Vec::with_capacity(edition.bytes as usize);
    while (body.len() as u64) < edition.bytes {
        let request = Request::Chunk { mark: renewal.mark.clone(), edition, offset: body.len() as u64 };
        let chunk = nodes.call(node, request, CHUNK_TIMEOUT).await.map_err(|error| error.to_string())?;
        if chunk.is_empty() {
            return Err("its file ends early".to_owned());
        }
        body.extend_from_slice(&chunk);
    }
    let stored = downloads::replace(renewal.file.clone(), renewal.mark.clone(), body, edition.downloaded_ms);
    stored.await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::{fs, time::UNIX_EPOCH};

    use super::*;

    #[tokio::test]
    async fn a_peer_gets_the_chunks_of_one_edition_by_messages_that_keep_their_form() {
        let data = tempfile::tempdir().unwrap();
        let file = data.path().join("geo/1.mmdb");
        fs::create_dir(data.path().join("geo")).unwrap();
        fs::write(&file, [vec![0; 1 << 20], b"end".to_vec()].concat()).unwrap();
        fs::write(file.with_extension("source"), "m").unwrap();
        fs::File::open(&file).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(7)).unwrap();
        let files = GeoFiles::new(data.path().to_owned(), None, Trust::alone());

        let edition = r#"{"downloaded_ms":7000,"bytes":1048579}"#;
        let report = |mark: &str| format!(r#"{{"geo_report":{{"mark":"{mark}"}}}}"#);
        let chunk =
            |offset: u64| format!(r#"{{"geo_chunk":{{"mark":"m","edition":{edition},"offset":{offset}}}}}"#);
        for (request, reply) in [
            (report("m"), Some(format!(r#"{{"activity":"idle","edition":{edition}}}"#))),
            (report("other"), Some(r#"{"activity":"idle","edition":null}"#.to_owned())),
            (chunk(0), Some("\0".repeat(1 << 20))),
            (chunk(CHUNK_BYTES), Some("end".to_owned())),
            (chunk(0).replace("7000", "6000"), None),
        ] {
            assert!(GeoFiles::handles(request.as_bytes()));
            assert!(
                files.answer(request.as_bytes()).await.ok() == reply.map(String::into_bytes),
                "{request}"
            );
        }
    }
}
