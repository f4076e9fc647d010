//! Connects the ACME orderer to the services, the other nodes and the admin API.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt};
use http::StatusCode;
use starling_acme::{
    Acme, AcmeError, Channels, Exchange, OTHER_SECRET, Orderer, Peers, Pending, Prove, Source, Targets,
    UploadError, Uploads,
};
use starling_admin::admin::{self, ApiError};
use starling_anycast::dns;
use starling_api::certificates::{CertificateSource, CertificateStatus, PendingCertificate, PendingState};
use starling_base::{access_log::timestamp, clock::Clock, secret::ClusterSecret, tasks::Tasks};
use starling_cluster::region::GroupStatus;
use starling_front as front;
use starling_link::{
    Link, Peer,
    rpc::{self, CallError},
};
use starling_proto::{
    NodeId,
    members::{Status, View},
    wire::{Refusal, Reply},
};
use starling_state::services::ServiceViews;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::core::Core;
use crate::config::Config;

/// Answers another node. The cluster secret encrypts the certificates between nodes.
pub async fn answer(acme: &Acme, secret: Option<&ClusterSecret>, sealed: &[u8]) -> Reply {
    let refused = |why: &str| Reply::Refused(Refusal::Failed(why.to_owned()));
    let Some(secret) = secret else { return refused("it has no mesh.secret_file") };
    match acme.answer(secret, sealed).await {
        Some(answer) => Reply::Certificates(answer.into()),
        None => refused(OTHER_SECRET),
    }
}

/// Loads the stored certificates, and lets the node's DNS answer challenges. Nothing is ordered yet.
pub fn open(config: &Config, clock: Clock, names: dns::Names) -> Result<Acme, AcmeError> {
    let prove: Prove = Box::new(move |name, texts| names.prove(name, texts));
    let acme = Acme::load(&config.node.data, clock, Arc::clone(&config.front.managed), Some(prove))?;
    acme.configure(config.acme.clone(), config.machine.acme_hook.clone())?;
    Ok(acme)
}

/// Orders certificates for the services' hosts that have none from the operator. Returns the admin API's handle.
pub fn start(
    core: &Core,
    acme: &Acme,
    secret: Option<ClusterSecret>,
    services: watch::Receiver<Arc<ServiceViews>>,
    files: front::Certificates,
) -> Arc<dyn admin::Certificates> {
    let Core { mesh, tasks, stop, .. } = core;
    let exchange = mesh.as_ref().zip(secret).map(|(mesh, secret)| {
        let standing = mesh.replication.group.status();
        let peers = ByLink { link: mesh.link.clone(), view: mesh.gossip.view(), standing };
        Exchange { secret, peers: Arc::new(peers) }
    });
    let api = AdminCertificates {
        uploads: Uploads::new(acme.clone(), exchange.clone(), mesh.is_none()),
        acme: acme.clone(),
        shown: files.clone(),
        tasks: tasks.clone(),
    };
    let (hosts, following) = hosts(services);
    tasks.keep_until("certificate hosts", stop, following);
    let orderer = Orderer::of(acme.clone()).among(exchange);
    tasks.keep("certificates", stop, orderer.run(Channels { hosts, files }, stop.child_token()));
    Arc::new(api)
}

/// What DNS records can point at now, for the admin API.
pub fn dns_targets(acme: &Acme) -> Option<Box<dyn admin::DnsTargets>> {
    Some(Box::new(DnsTargets(acme.targets())))
}

struct DnsTargets(Targets);

impl admin::DnsTargets for DnsTargets {
    fn has(&self, address: &IpAddr) -> bool {
        self.0.has(address)
    }

    fn for_host(&self, host: &str) -> Vec<String> {
        self.0.for_host(host)
    }
}

/// The certificate operations of the admin API.
struct AdminCertificates {
    acme: Acme,
    uploads: Uploads,
    shown: front::Certificates,
    tasks: TaskTracker,
}

impl admin::Certificates for AdminCertificates {
    fn list(&self) -> Vec<CertificateStatus> {
        let status = |one: front::CertificateValidity| {
            let (source, name) = match self.acme.source_of(&one.file) {
                Source::File => (CertificateSource::File, None),
                Source::Ordered => (CertificateSource::Ordered, None),
                Source::Uploaded(name) => (CertificateSource::Uploaded, Some(name)),
            };
            CertificateStatus {
                name,
                source,
                hosts: one.names,
                ends_at: timestamp(u64::try_from(one.ends).unwrap_or_default().saturating_mul(1_000)),
                problem: one.warning.map(|warning| format!("it {warning}")),
            }
        };
        self.shown.validity().into_iter().map(status).collect()
    }

    fn pending(&self) -> Vec<PendingCertificate> {
        let targets = std::cell::LazyCell::new(|| self.acme.targets());
        let certificate = |(host, pending)| match pending {
            Pending::Ordering => PendingCertificate::new(host, PendingState::Ordering, None, Vec::new()),
            Pending::WaitingForDns { reason, records, leads_elsewhere } => {
                let mut waiting =
                    PendingCertificate::new(host, PendingState::WaitingForDns, Some(reason), records);
                if leads_elsewhere {
                    waiting.certificate_first = true;
                    waiting.challenge_records = targets.for_challenge_only(&waiting.host);
                }
                waiting
            }
            Pending::Failed(why) => {
                PendingCertificate::new(host, PendingState::Failed, Some(why), Vec::new())
            }
        };
        self.acme.pending().into_iter().map(certificate).collect()
    }

    fn hand_over(&self) -> BoxFuture<'_, bool> {
        self.uploads.hand_over().boxed()
    }

    fn export(&self) -> BTreeMap<String, String> {
        self.uploads.export()
    }

    fn import(&self, records: BTreeMap<String, String>) -> BoxFuture<'_, Result<usize, ApiError>> {
        async move { self.uploads.import(records).await.map_err(refused) }.boxed()
    }

    fn set(&self, name: String, pem: Option<String>) -> BoxFuture<'static, Result<Vec<String>, ApiError>> {
        let uploads = self.uploads.clone();
        // The task completes the change on all nodes even if the caller disconnects.
        let set = self.tasks.spawn(async move { uploads.set(&name, pem).await });
        let going =
            |_| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "the node is going away");
        async move { set.await.map_err(going)?.map_err(refused) }.boxed()
    }
}

fn refused(error: UploadError) -> ApiError {
    let (status, code) = match error {
        UploadError::Unusable(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid"),
        UploadError::Unknown(_) => (StatusCode::NOT_FOUND, "no-certificate"),
        UploadError::NoSecret => (StatusCode::CONFLICT, "no-secret"),
        UploadError::Full => (StatusCode::INSUFFICIENT_STORAGE, "full"),
    };
    ApiError::new(status, code, error.to_string())
}

/// The other nodes of the mesh.
struct ByLink {
    link: Link,
    view: watch::Receiver<Arc<View>>,
    standing: watch::Receiver<GroupStatus>,
}

impl Peers for ByLink {
    fn alive(&self) -> Vec<(NodeId, String)> {
        let view = Arc::clone(&self.view.borrow());
        view.nearest(|_| true).into_iter().map(|node| (node, view.name_of(&node))).collect()
    }

    fn tell(
        &self,
        node: NodeId,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        let (link, peer) = (self.link.clone(), Peer::of(&self.view.borrow(), node));
        async move {
            let peer = peer.ok_or("it has gone")?;
            match rpc::call(&link, peer, rpc::Certificates { sealed: message.into() }, timeout).await {
                Ok(answer) => Ok(answer.into()),
                Err(CallError::Refused(_) | CallError::OtherReply) => {
                    Err("it sent an unexpected reply".to_owned())
                }
                Err(error) => Err(error.to_string()),
            }
        }
        .boxed()
    }

    fn away(&self) -> Vec<String> {
        let view = Arc::clone(&self.view.borrow());
        let away = view.expected().filter(|(_, member)| member.status >= Status::Dead);
        away.map(|(id, _)| view.name_of(id)).collect()
    }

    fn place(&self) -> Option<usize> {
        let view = Arc::clone(&self.view.borrow());
        let is_leader = self.standing.borrow().leader == Some(view.me);
        let region = |id: &NodeId| view.members.get(id).map(|member| &*member.profile.ticket.claim.region);
        let own = region(&view.me)?;
        let there: BTreeSet<&str> = view.nearest(|_| true).iter().filter_map(region).chain([own]).collect();
        is_leader.then(|| there.iter().position(|region| *region == own))?
    }
}

/// Returns the hosts of all services, and the task that updates them.
fn hosts(
    mut services: watch::Receiver<Arc<ServiceViews>>,
) -> (watch::Receiver<Arc<BTreeSet<String>>>, impl Future<Output = ()> + Send + 'static) {
    let all =
        |views: &ServiceViews| views.iter().flat_map(|view| view.hosts.clone()).collect::<BTreeSet<_>>();
    let first = Arc::new(all(&services.borrow_and_update()));
    let (sender, hosts) = watch::channel(first);
    let following = async move {
        while services.changed().await.is_ok() {
            let views = Arc::clone(&services.borrow_and_update());
            sender.send_replace(Arc::new(all(&views)));
            // Each round looks at all hosts, so a burst of changes shares rounds.
            tokio::time::sleep(std::time::Duration::from_micros(100 * views.len() as u64)).await;
        }
    };
    (hosts, following)
}
