//! Connects the operations of the admin API to the modules that perform them.

use std::sync::Arc;

use futures_util::FutureExt;
use starling_base::problem::Problem;
use starling_proto::{
    purge::{Catalog, EntryId},
    roster::Public,
};
use tokio::sync::watch;

use super::reload::Reload;
use crate::{
    admin::{Control, ControlError, DrainBody, DrainStatus, Operation, TargetUrl, WarmResult},
    anycast::dns,
    edge::Edge,
    records::CommitError,
    routing,
    services::Setter,
    status::Reporter,
    warm::warm,
};

pub struct NodeControl {
    pub services: Arc<Setter>,
    pub edge: Edge,
    pub public: watch::Receiver<Public>,
    pub draining: watch::Sender<bool>,
    pub routes: routing::Reloader,
    pub dns_server: dns::Names,
    pub reporter: Arc<Reporter>,
    pub reload: Arc<Reload>,
}

impl Control for NodeControl {
    fn set_service(&self, name: String, definition: Option<String>) -> Operation<EntryId, CommitError> {
        let services = Arc::clone(&self.services);
        async move { services.set(name, definition).await }.boxed()
    }

    fn replace_service(
        &self,
        basis: Arc<Catalog>,
        name: String,
        definition: Option<String>,
    ) -> Operation<EntryId, CommitError> {
        let services = Arc::clone(&self.services);
        async move { services.replace(&basis, &name, definition).await }.boxed()
    }

    fn dns_server(&self) -> Option<dns::Names> {
        Some(self.dns_server.clone())
    }

    fn warm(&self, urls: Vec<TargetUrl>) -> Operation<Vec<WarmResult>> {
        warm(self.edge.clone(), urls).map(Ok).boxed()
    }

    fn set_draining(&self, draining: bool, body: DrainBody) -> Operation<DrainStatus> {
        routing::set_draining(self.routes.routes(), self.draining.clone(), draining, body).boxed()
    }

    fn settings(&self) -> Option<Arc<dyn starling_admin::settings::Applier>> {
        Some(Arc::new(self.reload.settings.clone()))
    }

    fn public(&self) -> Public {
        self.public.borrow().clone()
    }

    fn checker(&self) -> Option<&crate::admin::Checker> {
        Some(&self.reporter.checker)
    }

    fn dns_targets(&self) -> Option<Box<dyn crate::admin::DnsTargets>> {
        Some(Box::new(self.reporter.acme.targets()))
    }

    fn recent(&self) -> Option<&crate::telemetry::recent::Recent> {
        Some(self.reporter.telemetry.recent())
    }

    fn service_keys(&self) -> Vec<crate::admin::ServiceKey> {
        crate::config::service_keys("services")
    }

    fn disks(&self) -> Vec<crate::store::DiskStatus> {
        self.reporter.store.disks()
    }

    fn diagnosis(&self) -> Vec<Problem> {
        self.reporter.diagnosis()
    }

    fn reload(&self) -> Operation<Vec<String>> {
        Arc::clone(&self.reload).run().map(|notes| notes.map_err(ControlError::Failed)).boxed()
    }
}
