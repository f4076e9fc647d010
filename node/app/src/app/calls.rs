//! Routes each call of a peer to the module that answers it.

use std::{collections::HashMap, mem::discriminant, sync::Arc};

use starling_acme::Acme;
use starling_admin::admin::AdminState;
use starling_analytics::Analytics;
use starling_base::{secret::ClusterSecret, tasks::Tasks};
use starling_cluster::{calls, purges::Replication};
use starling_edge::Edge;
use starling_link::IncomingCall;
use starling_proto::{
    NodeId,
    wire::{Call, OPERATOR_CALLS_MAX, Refusal, Reply},
};
use starling_state::lists::GeoFiles;
use starling_telemetry::Telemetry;
use tokio::{sync::Semaphore, task::JoinSet};
use tokio_util::sync::CancellationToken;

use super::{certificates, core::Core};
use crate::{
    config::Config,
    mesh::{Mesh, Prober},
};

pub struct Calls {
    edge: Edge,
    prober: Prober,
    replication: Replication,
    acme: Acme,
    secret: Option<ClusterSecret>,
    telemetry: Telemetry,
    analytics: Analytics,
    admin: AdminState,
    geo_files: GeoFiles,
    operator_permits: Semaphore,
    /// Ends the calls for analytics and the admin API, which stop before the link does.
    stop_operator: CancellationToken,
}

impl Calls {
    pub fn new(
        core: &Core,
        mesh: &Mesh,
        config: &Config,
        acme: &Acme,
        analytics: &Analytics,
        admin: &AdminState,
    ) -> Self {
        Self {
            edge: core.edge.clone(),
            prober: mesh.prober.clone(),
            replication: mesh.replication.clone(),
            acme: acme.clone(),
            secret: config.front.secret.clone(),
            telemetry: core.telemetry.clone(),
            analytics: analytics.clone(),
            admin: admin.clone(),
            geo_files: core.geo_files.clone(),
            operator_permits: Semaphore::new(OPERATOR_CALLS_MAX),
            stop_operator: core.stop.child_token(),
        }
    }

    /// Returns a handler that never waits. Dropping it aborts the calls in progress.
    pub fn into_handler(self) -> impl FnMut(IncomingCall) + Send {
        let (this, mut kinds) = (Arc::new(self), HashMap::<_, JoinSet<()>>::new());
        move |IncomingCall { from, call, reply }| {
            let tasks = kinds.entry(discriminant(&call)).or_default();
            while tasks.try_join_next().is_some() {}
            if tasks.len() < call.handling().at_once_max {
                let this = Arc::clone(&this);
                tasks.start(async move { drop(reply.send(this.answer(from, call).await)) });
            } else {
                drop(reply.send(this.answer_now(&call)));
            }
        }
    }

    /// Answers a call that needs no task, and refuses any other.
    fn answer_now(&self, call: &Call) -> Reply {
        match call {
            Call::Counts(counts) => self.edge.count(counts),
            Call::RoundTrips(position) => match &self.admin.dns_server {
                Some(names) => Reply::RoundTrips(names.round_trips(*position).into()),
                None => Reply::Refused(Refusal::NotServed),
            },
            _ => calls::answer_now(&self.replication, call),
        }
    }

    async fn answer(&self, from: NodeId, call: Call) -> Reply {
        match call {
            // The sender fetches instead.
            Call::Lookups(_) => Reply::Refused(Refusal::NotServed),
            Call::FullLookups(lookups) => self.edge.look_up_fully(lookups),

            Call::Certificates(sealed) => {
                certificates::answer(&self.acme, self.secret.as_ref(), &sealed).await
            }
            Call::Telemetry(request) => {
                self.telemetry.answer(&request).map_or(Reply::Refused(Refusal::NotServed), Reply::Telemetry)
            }
            Call::Analytics(request) => {
                let answer = self.for_operator(Box::pin(self.analytics.answer(from, &request))).await;
                answer.map_or_else(Reply::Refused, |bytes| Reply::Analytics(bytes.into()))
            }
            Call::Admin(request) if GeoFiles::handles(&request) => {
                let answer = self.for_operator(self.geo_files.answer(&request)).await;
                answer.map_or_else(Reply::Refused, |bytes| Reply::Admin(bytes.into()))
            }
            Call::Admin(request) => {
                let answer = self.for_operator(Box::pin(self.admin.answer(from, &request))).await;
                answer.map_or_else(Reply::Refused, |bytes| Reply::Admin(bytes.into()))
            }
            _ => calls::answer(&self.replication, &self.prober, from, call).await,
        }
    }

    async fn for_operator<T, E: ToString>(
        &self,
        answer: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Refusal> {
        let _permit = self.operator_permits.acquire().await;
        let answer = self.stop_operator.run_until_cancelled(answer).await.ok_or(Refusal::Busy)?;
        answer.map_err(|error| Refusal::Failed(error.to_string()))
    }
}
