//! Connects the ACME orderer to the services, the other nodes and the admin API.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt};
use http::StatusCode;
use starling_base::tasks::Tasks;
use starling_proto::{
    NodeId,
    members::{Status, View},
    wire::{Call, Refusal, Reply},
};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access_log::timestamp,
    acme::{
        Acme, Channels, Exchange, OTHER_SECRET, Orderer, Peers, Prove, Settings, Source, UploadError, Uploads,
    },
    admin::{self, ApiError, CertificateSource, CertificateStatus},
    anycast::dns,
    clock::Clock,
    front::{self, Managed},
    link::{AskErrorKind, Link, Peer},
    mesh::Mesh,
    region::GroupStatus,
    secret::ClusterSecret,
    services::ServiceViews,
};

/// The known certificates, and the secret that encrypts them between nodes.
#[derive(Clone)]
pub struct Certificates {
    acme: Acme,
    secret: ClusterSecret,
}

impl Certificates {
    /// Answers another node.
    pub async fn answer(&self, sealed: &[u8]) -> Reply {
        match self.acme.answer(&self.secret, sealed).await {
            Some(answer) => Reply::Certificates(answer.into()),
            None => Reply::Refused(Refusal::Failed(OTHER_SECRET.to_owned())),
        }
    }
}

/// Owns the managed certificates and their orderer.
pub struct CertificateManager {
    pub acme: Acme,
    orderer: Orderer,
    secret: Option<ClusterSecret>,
}

impl CertificateManager {
    /// Loads the stored certificates. It orders nothing yet.
    pub fn open(
        settings: Option<Settings>,
        data: &Path,
        clock: Clock,
        managed: Arc<Managed>,
        secret: Option<ClusterSecret>,
        names: Option<dns::Names>,
    ) -> anyhow::Result<Self> {
        let prove = names.map(|names| -> Prove { Box::new(move |name, texts| names.prove(name, texts)) });
        let acme = Acme::open(settings.as_ref(), data, clock, managed, prove)?;
        let orderer = Orderer::new(acme.clone(), settings)?;
        Ok(Self { acme, orderer, secret })
    }

    /// The handle that answers peers' calls.
    pub fn shared(&self) -> Option<Certificates> {
        Some(Certificates { acme: self.acme.clone(), secret: self.secret.clone()? })
    }

    /// Orders certificates for the services' hosts that have none from the operator. Returns the admin API's handle.
    pub fn run(
        self,
        services: watch::Receiver<Arc<ServiceViews>>,
        files: front::Certificates,
        mesh: Option<&Mesh>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Arc<dyn admin::Certificates> {
        let exchange = mesh.zip(self.secret).map(|(mesh, secret)| {
            let (link, view, standing) =
                (mesh.link.clone(), mesh.gossip.view(), mesh.replication.group.status());
            Exchange { secret, peers: Arc::new(ByLink { link, view, standing }) }
        });
        let api = AdminCertificates {
            uploads: Uploads::new(self.acme.clone(), exchange.clone(), mesh.is_none()),
            acme: self.acme,
            shown: files.clone(),
            tasks: tasks.clone(),
        };
        let (hosts, following) = hosts(services);
        tasks.keep_until("certificate hosts", stop, following);
        tasks.keep(
            "certificates",
            stop,
            self.orderer.among(exchange).run(Channels { hosts, files }, stop.child_token()),
        );
        Arc::new(api)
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

    fn pending(&self) -> Vec<admin::PendingCertificate> {
        self.acme.pending()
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
            match link.call(peer, Call::Certificates(message.into()), timeout).await {
                Ok(Reply::Certificates(answer)) => Ok(answer.into()),
                Ok(Reply::Refused(Refusal::Failed(why))) => Err(why),
                Ok(_) => Err("it sent an unexpected reply".to_owned()),
                Err(error) => match error.kind {
                    AskErrorKind::Refused(Refusal::NotServed) => Err("it runs an earlier release".to_owned()),
                    kind => Err(kind.to_string()),
                },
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
