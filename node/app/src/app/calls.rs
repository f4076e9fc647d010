//! Routes each call of a peer to the module that answers it.

use std::{collections::HashMap, sync::Arc};

use starling_acme::Acme;
use starling_admin::admin::AdminState;
use starling_analytics::Analytics;
use starling_base::{secret::ClusterSecret, tasks::Tasks};
use starling_cluster::purges::Replication;
use starling_edge::Edge;
use starling_link::IncomingCall;
use starling_proto::{
    NodeId,
    wire::{Call, Refusal, Reply},
};
use starling_telemetry::Telemetry;
use tokio::{sync::Semaphore, task::JoinSet};
use tokio_util::sync::CancellationToken;

use super::{certificates, core::Core};
use crate::{
    config::Config,
    mesh::{Mesh, Prober},
};

/// So many calls for analytics and the admin API run at a time. The rest of their class waits.
const OPERATOR_CALLS_MAX: usize = 128;

/// Returns the class of a call and the limit of calls in progress for that class, so that no class can starve another.
fn class(call: &Call) -> (&'static str, usize) {
    match call {
        Call::Group(_) => ("raft", 512),
        Call::Propose(_) => ("proposals", 512),
        Call::Head => ("heads", 256),
        Call::Push { .. } | Call::Missing(_) | Call::Compare(..) => ("replication", 256),
        // Each answer holds the whole catalog.
        Call::Catalog => ("catalogs", 4),
        Call::Receipt { .. } => ("receipts", 256),
        // A peer must not be able to make this node flood a third one.
        Call::PingFor(_) => ("probes", 32),
        // Each may write to disk.
        Call::Certificates(_) => ("certificates", 32),
        Call::Telemetry(_) => ("telemetry", 128),
        Call::Analytics(_) | Call::Admin(_) => ("operator", OPERATOR_CALLS_MAX + 256),
        Call::Lookups(_) | Call::FullLookups(_) => ("lookups", 256),
        Call::Ping | Call::Leases | Call::Counts(_) | Call::RoundTrips(_) | Call::Detour { .. } => {
            ("immediate", 0)
        }
    }
}

pub struct Calls {
    edge: Edge,
    prober: Prober,
    replication: Replication,
    acme: Acme,
    secret: Option<ClusterSecret>,
    telemetry: Telemetry,
    analytics: Analytics,
    admin: AdminState,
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
            operator_permits: Semaphore::new(OPERATOR_CALLS_MAX),
            stop_operator: core.stop.child_token(),
        }
    }

    /// Returns a handler that never waits. Dropping it aborts the calls in progress.
    pub fn into_handler(self) -> impl FnMut(IncomingCall) + Send {
        let (this, mut classes) = (Arc::new(self), HashMap::<_, JoinSet<()>>::new());
        move |IncomingCall { from, call, reply }| {
            let (class, max) = class(&call);
            let tasks = classes.entry(class).or_default();
            while tasks.try_join_next().is_some() {}
            if tasks.len() < max {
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
            Call::Ping => Reply::Pong,
            Call::Counts(counts) => self.edge.count(counts),
            Call::RoundTrips(position) => match &self.admin.dns_server {
                Some(names) => Reply::RoundTrips(names.round_trips(*position).into()),
                None => Reply::Refused(Refusal::NotServed),
            },
            Call::Leases => self.replication.leases.answer(),
            _ => Reply::Refused(Refusal::Busy),
        }
    }

    async fn answer(&self, from: NodeId, call: Call) -> Reply {
        let Replication { group, replicator, acks, .. } = &self.replication;
        match call {
            // The sender fetches instead.
            Call::Lookups(_) => Reply::Refused(Refusal::NotServed),
            Call::FullLookups(lookups) => self.edge.look_up_fully(lookups),
            Call::Ping | Call::Leases | Call::Counts(_) | Call::RoundTrips(_) | Call::Detour { .. } => {
                self.answer_now(&call)
            }
            Call::PingFor(node) => self.prober.answer(node).await,
            Call::Group(_) | Call::Propose(_) | Call::Head => group.answer(from, call).await,
            Call::Push { .. } | Call::Missing(_) | Call::Compare(..) | Call::Catalog => {
                replicator.answer(from, call).await
            }
            Call::Receipt { id, wait_ms } => acks.answer(from, id, wait_ms).await,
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
            Call::Admin(request) => {
                let answer = self.for_operator(Box::pin(self.admin.answer(from, &request))).await;
                answer.map_or_else(Reply::Refused, |bytes| Reply::Admin(bytes.into()))
            }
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
