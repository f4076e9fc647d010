//! Connects the operations of the admin API to the modules that perform them.

use std::sync::Arc;

use futures_util::FutureExt;
use starling_admin::admin::{Control, ControlError, Operation};
use starling_api::{
    routes::{DrainBody, DrainStatus},
    warm::WarmResult,
};
use starling_base::records::EditError;
use starling_edge::Edge;
use starling_inputs::urls::TargetUrl;
use starling_proto::purge::{Catalog, EntryId};
use starling_state::services::Setter;
use tokio::sync::watch;

use super::reload::Reload;
use crate::{routing, warm::warm};

pub struct NodeControl {
    pub services: Arc<Setter>,
    pub edge: Edge,
    pub draining: watch::Sender<bool>,
    pub routes: routing::Reloader,
    pub reload: Arc<Reload>,
}

impl Control for NodeControl {
    fn replace_service(
        &self,
        basis: Arc<Catalog>,
        name: String,
        definition: Option<String>,
    ) -> Operation<EntryId, EditError> {
        let services = Arc::clone(&self.services);
        async move { services.compare_and_set(&basis, &name, definition).await }.boxed()
    }

    fn warm(&self, urls: Vec<TargetUrl>) -> Operation<Vec<WarmResult>> {
        warm(self.edge.clone(), urls).map(Ok).boxed()
    }

    fn set_draining(&self, draining: bool, body: DrainBody) -> Operation<DrainStatus> {
        routing::set_draining(self.routes.routes(), self.draining.clone(), draining, body).boxed()
    }

    fn reload(&self) -> Operation<Vec<String>> {
        Arc::clone(&self.reload).run().map(|notes| notes.map_err(ControlError::Failed)).boxed()
    }
}
