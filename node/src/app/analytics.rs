//! Wires the analytics, and hands them and the admin API the calls of other nodes.

use std::{path::Path, sync::Arc};

use starling_proto::{
    members::View,
    wire::{Call, Refusal, Reply},
};
use tokio::task::JoinSet;

use super::mesh::Mesh;
use crate::{
    admin::AdminState,
    analytics::{Analytics, Parts, Peers},
    clock::Clock,
    edge::Edge,
    link::IncomingCall,
    store::Store,
};

/// Calls that are answered at a time; more wait in their channel.
const CALLS_MAX: usize = 128;

pub fn build(
    data: &Path,
    edge: &Edge,
    store: &Store,
    view: &Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    mesh: Option<&Mesh>,
    clock: Clock,
) -> Analytics {
    let peers = Peers::new(Arc::clone(view), mesh.map(|mesh| mesh.link.clone()));
    Analytics::new(Parts {
        dir: data.join("analytics"),
        edge: edge.clone(),
        store: store.clone(),
        peers,
        clock,
    })
}

/// Runs until it is dropped.
pub fn run(
    analytics: Analytics,
    admin: AdminState,
    mesh: Option<&mut Mesh>,
) -> impl Future<Output = ()> + use<> {
    let calls = mesh.and_then(|mesh| mesh.operator_calls.take());
    async move {
        let Some(mut calls) = calls else { return analytics.run().await };
        let answering = async {
            let mut under_way = JoinSet::new();
            while let Some(call) = calls.recv().await {
                while under_way.try_join_next().is_some() {}
                if under_way.len() >= CALLS_MAX {
                    under_way.join_next().await;
                }
                under_way.spawn(answer(analytics.clone(), admin.clone(), call));
            }
        };
        tokio::join!(analytics.clone().run(), answering);
    }
}

async fn answer(analytics: Analytics, admin: AdminState, IncomingCall { from, call, reply }: IncomingCall) {
    let answer = match call {
        Call::Analytics(request) => match analytics.answer(from, &request).await {
            Ok(answer) => Ok(Reply::Analytics(answer.into())),
            Err(error) => Err(error.to_string()),
        },
        Call::Admin(request) => admin.answer(from, &request).await.map(|answer| Reply::Admin(answer.into())),
        _ => Ok(Reply::Refused(Refusal::NotServed)),
    };
    let _ = reply.send(answer.unwrap_or_else(|why| Reply::Refused(Refusal::Failed(why))));
}
