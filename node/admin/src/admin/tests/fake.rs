//! A node that records what the API asks of it. Magic tags, names and URLs select its failures.

use starling_api::{
    routes::{DrainBody, DrainState, DrainStatus},
    status::StatusReport,
    warm::WarmResult,
};
use starling_base::{clock::Clock, records::EditError, trust::Trust};
use starling_bucket as bucket;
use starling_cluster::purges::Purger;
use starling_inputs::urls::TargetUrl;
use starling_link::rpc::Nodes;
use starling_proto::purge::{Catalog, Change, EntryId};
use tokio::{sync::watch, time::Instant};

use super::*;

#[derive(Default)]
pub(crate) struct FakeNode {
    pub purges: Arc<Mutex<Vec<PurgeRequest>>>,
    pub waits: Arc<Mutex<Vec<(String, Wait, Duration)>>>,
    pub service_changes: Mutex<Vec<(String, Option<String>)>>,
    services: watch::Sender<Arc<ServiceViews>>,
    draining: Mutex<bool>,
}

impl FakeNode {
    pub fn start(
        services: impl IntoIterator<Item = ServiceView>,
        stop: &CancellationToken,
    ) -> (Arc<Self>, AdminState) {
        let node = Arc::new(Self::default());
        node.services.send_replace(Arc::new(services.into_iter().collect()));
        let (shown, view) = (Arc::clone(&node), Arc::new(view()));
        let status = move || StatusReport {
            node: "n1".to_owned(),
            region: "eu".to_owned(),
            ready: true,
            draining: *shown.draining.lock(),
            ..StatusReport::default()
        };
        let parse = Box::new(|_: &str, _: &str| Err("nothing is parsed here".to_owned()));
        let (_, reconciler) =
            starling_state::services::begin(Vec::new(), parse, watch::channel(Arc::default()).1).unwrap();
        let view: Getter<_> = Arc::new(move || Arc::clone(&view));
        let state = AdminState {
            buckets: no_buckets(),
            editor: reconciler.editor(),
            audit: starling_state::audit::Audit::new("n1".to_owned(), "/dev/null/audit".into()),
            roster: None,
            cluster: None,
            lists: None,
            functions: None,
            connectors: None,
            records: starling_base::records::Records::new(
                watch::channel(Arc::default()).1,
                Default::default(),
                Clock::start(),
                Arc::new(|_| lost()),
            ),
            purges: node.clone(),
            control: node.clone(),
            operations: Operations::new(Default::default(), stop.clone()),
            status: Arc::new(status),
            services: node.services.subscribe(),
            examine: Arc::new(|_| ready(Ok(Default::default())).boxed()),
            check: Arc::new(|_, _| Ok(())),
            nodes: Nodes { view: Arc::clone(&view), link: None },
            view,
            key_of: Arc::new(|url| (url.authority == "shop.example").then(|| Key::of(&url.path_and_query))),
            follow: Arc::new(|_, _| Err(starling_telemetry::FollowError::Busy)),
            alerts: Arc::new(Vec::new),
            telemetry: None,
            routes: Arc::new(|| None),
            flows: Arc::new(|| None),
            adverts: Arc::new(|| None),
            analytics: None,
            clock: Clock::start(),
            metrics: Arc::default(),
            certificates: Arc::new(NoCertificates),
            edge: None,
            mesh_settings: None,
            public: Arc::new(Default::default),
            checker: None,
            dns_server: None,
            dns_targets: Arc::new(|| None),
            search_requests: Arc::new(|_| ready(Err("it keeps no requests".to_owned())).boxed()),
            setting_keys: Vec::new,
            service_keys: Arc::new(Vec::new),
            disks: Arc::new(Vec::new),
            origins: Arc::new(Vec::new),
            failing_origins: Arc::new(Vec::new),
            diagnosis: Arc::new(Vec::new),
        };
        (node, state)
    }
}

impl Purger for FakeNode {
    fn purge(&self, request: PurgeRequest) -> BoxFuture<'_, Result<PurgeReceipt, CommitError>> {
        let answer = purge::answer(&request);
        self.purges.lock().push(request);
        answer.map_or_else(lost, |answer| ready(answer).boxed())
    }

    fn receipt(
        &self,
        id: EntryId,
        wait: Wait,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Option<PurgeReceipt>, CommitError>> {
        self.waits.lock().push((id.to_string(), wait, timeout));
        ready(Ok((id.to_string() == KNOWN).then(|| receipt(Some(KNOWN))))).boxed()
    }

    fn receipts(&self) -> Vec<PurgeReceipt> {
        vec![receipt(Some(KNOWN))]
    }
}

impl Control for FakeNode {
    fn replace_service(
        &self,
        _: Arc<Catalog>,
        name: String,
        definition: Option<String>,
    ) -> Operation<EntryId, EditError> {
        self.services.send_modify(|views| {
            let views = Arc::make_mut(views);
            views.remove(&name);
            if definition.is_some() {
                let problem = name.starts_with("late").then(|| "it lost".to_owned());
                views.insert(ServiceView { name: name.clone(), problem, ..ServiceView::default() });
            }
        });
        self.service_changes.lock().push((name.clone(), definition));
        Box::pin(ready(match name.as_str() {
            "gone" => return lost(),
            "busy" => Err(CommitError::Unavailable("no quorum".to_owned()).into()),
            "full" => Err(CommitError::Refused("the disk is full".to_owned()).into()),
            _ => Ok(EntryId { region: Region::new("eu"), version: Version { epoch: 0x19a, index: 7 } }),
        }))
    }

    fn warm(&self, urls: Vec<TargetUrl>) -> Operation<Vec<WarmResult>> {
        if urls[0].path_and_query != "/slow" {
            return lost();
        }
        self.waits.lock().push(("/slow".to_owned(), Wait::Applied, Duration::MAX));
        std::future::pending().boxed()
    }

    fn set_draining(&self, draining: bool, body: DrainBody) -> Operation<DrainStatus> {
        *self.draining.lock() = draining && !body.pop;
        let state = if body.pop { DrainState::Staged } else { DrainState::Draining };
        let status = DrainStatus { draining: !body.pop, state, notes: Vec::new() };
        ready(Ok(if draining { status } else { DrainStatus::default() })).boxed()
    }

    fn reload(&self) -> Operation<Vec<String>> {
        ready(Ok(vec!["[limits] has changed".to_owned()])).boxed()
    }
}

/// An operation whose task ends without a result.
fn lost<T: 'static>() -> BoxFuture<'static, T> {
    async { std::panic::resume_unwind(Box::new(())) }.boxed()
}

/// The buckets of a node none of whose services has one.
fn no_buckets() -> bucket::Buckets {
    struct NoBuckets;

    impl bucket::Host for NoBuckets {
        fn names(&self) -> Vec<String> {
            Vec::new()
        }

        fn settings(&self, _: &str) -> Option<bucket::BucketSettings> {
            None
        }

        fn leader(&self) -> Option<NodeId> {
            None
        }

        fn commit(&self, _: Change, _: Instant) -> BoxFuture<'_, Result<EntryId, bucket::BucketError>> {
            unreachable!("there is no bucket to write to")
        }

        fn progress(&self, _: EntryId) -> BoxFuture<'_, bucket::Progress> {
            unreachable!("nothing was committed")
        }
    }

    let [name, region, pop] = ["lon-0", "eu", "lon"].map(str::to_owned);
    bucket::Buckets::new(bucket::Parts {
        settings: bucket::Settings {
            dir: "/dev/null/buckets".into(),
            disk_bytes_max: 0,
            gc_grace: Duration::ZERO,
        },
        me: bucket::Member { id: NodeId::default(), name, region, pop },
        clock: Clock::start(),
        trust: Trust::alone(),
        catalog: watch::channel(Arc::default()).1,
        stamps: watch::channel(Arc::default()).1,
        mesh: None,
        host: Arc::new(NoBuckets),
        tasks: Default::default(),
        stop: Default::default(),
    })
}
