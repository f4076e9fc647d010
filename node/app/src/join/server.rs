//! Takes the requests of `starling-join/1` at any member.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use starling_link::JoinConnection;
use tokio::{sync::mpsc, time::timeout};

use super::{
    Signer, Standing,
    protocol::{ANSWER_TIMEOUT, Query, REQUEST_BYTES_MAX, SIGNERS_MAX, Statement},
};

/// The time that a stranger has for its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until it is dropped. The link bounds the number of connections.
pub(crate) async fn serve(
    mut joins: mpsc::Receiver<JoinConnection>,
    own: Arc<Standing>,
    signer: Option<Signer>,
) {
    let (own, signer) = (&*own, signer.as_ref());
    let serve = |connection: JoinConnection| async move {
        let address = connection.remote;
        if let Err(error) = serve_one(connection, own, signer).await {
            tracing::debug!(%address, %error, "a machine that wanted to join has disconnected");
        }
    };
    stream::poll_fn(|cx| joins.poll_recv(cx)).for_each_concurrent(None, serve).await;
}

async fn serve_one(
    mut connection: JoinConnection,
    own: &Standing,
    signer: Option<&Signer>,
) -> anyhow::Result<()> {
    let (me, caller, remote) = (own.parts.identity.id, connection.peer, connection.remote);
    let signer = signer.filter(|_| !own.is_withdrawn());
    let proof = signer.map(|signer| signer.key.sign(&Statement::Proof { signer: me, caller }));
    let request = timeout(REQUEST_TIMEOUT, async {
        connection.send(proof.unwrap_or_default().as_bytes()).await?;
        connection.receive(REQUEST_BYTES_MAX).await
    });
    let request = request.await??;
    let answer = async {
        Ok(match serde_json::from_slice(&request) {
            Ok(Query::CheckIn { ticket, run }) => {
                json!(own.answer(caller, remote.ip().to_canonical(), &ticket, run).await?)
            }
            Ok(Query::Signers { proof }) => {
                ensure!(
                    own.parts.invites.is_proved(proof, [me, caller], own.parts.clock.wall_ms()),
                    "it knows no such token that is still valid"
                );
                json!(own.live_signers().into_iter().take(SIGNERS_MAX).collect::<Vec<_>>())
            }
            Err(_) => json!(
                signer.context("it does not hold the cluster key")?.serve(caller, remote, &request).await?
            ),
        })
    };
    let answer: Result<Value, String> = answer.await.map_err(|error: anyhow::Error| format!("{error:#}"));
    Ok(timeout(ANSWER_TIMEOUT, connection.send(&serde_json::to_vec(&answer)?)).await??)
}
