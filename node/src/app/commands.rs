//! What the admin API asks the node to do.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use super::reload::Reload;
use crate::{
    admin::{Command, CommandError, REMOVE_TIMEOUT},
    anycast::Routes,
    edge::Edge,
    purges::Purges,
    records::CommitError,
    region::Group,
    routing,
    services::Setter,
    warm::warm,
};

/// Commands under way; more wait in their channel, and what finds no place there is refused.
const COMMANDS_MAX: usize = 1_024;

/// So much earlier than its caller a command gives up, so that the reason is told.
const WAY: Duration = Duration::from_secs(1);

/// Takes commands; what takes long runs beside.
pub struct Commands {
    /// Where they come from.
    pub receiver: mpsc::Receiver<Command>,
    /// What purges.
    pub purges: Purges,
    /// What sets services.
    pub services: Arc<Setter>,
    /// What warms.
    pub edge: Edge,
    /// Whether the node says that it is ready.
    pub draining: watch::Sender<bool>,
    /// Who decides of its routes, if there are any.
    pub routes: Option<Routes>,
    /// The group of the own region, in a mesh.
    pub group: Option<Group>,
    /// What reads the configuration again.
    pub reload: Arc<Reload>,
}

impl Commands {
    /// Takes commands until `stop`. Who asked may be gone when the answer comes; what was done stands all the same.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut beside = JoinSet::new();
        loop {
            let command = tokio::select! {
                () = stop.cancelled() => return,
                Some(_) = beside.join_next() => continue,
                command = self.receiver.recv(), if beside.len() < COMMANDS_MAX => command,
            };
            let Some(command) = command else { return };
            let purges = self.purges.clone();
            match command {
                Command::SetDraining { draining, body, reply } => {
                    let (routes, said) = (self.routes.clone(), self.draining.clone());
                    beside.spawn(async move {
                        drop(reply.send(routing::set_draining(routes, &said, draining, body).await));
                    });
                }
                Command::RemovePeer { node, reply } => {
                    let group = self.group.clone();
                    beside.spawn(async move { drop(reply.send(remove(group, &node).await)) });
                }
                Command::Reload { reply } => {
                    let reload = Arc::clone(&self.reload);
                    beside.spawn(async move { drop(reply.send(super::reload_now(reload).await)) });
                }
                Command::Receipts { reply } => drop(reply.send(Ok(purges.receipts()))),
                Command::Purge { request, reply } => {
                    beside
                        .spawn(async move { drop(reply.send(purges.purge(request).await.map_err(failed))) });
                }
                Command::Receipt { id, wait, timeout, reply } => {
                    beside.spawn(async move {
                        drop(reply.send(purges.receipt(id, wait, timeout).await.map_err(failed)))
                    });
                }
                Command::SetService { name, definition, reply } => {
                    let services = Arc::clone(&self.services);
                    beside.spawn(async move {
                        drop(reply.send(services.set(name, definition).await.map_err(failed)))
                    });
                }
                Command::Warm { urls, reply } => {
                    let edge = self.edge.clone();
                    beside.spawn(async move { drop(reply.send(Ok(warm(edge, urls).await))) });
                }
            }
        }
    }
}

/// Has the region's group go on without a member. Answers whether it was one.
async fn remove(group: Option<Group>, node: &str) -> Result<bool, CommandError> {
    let Some(group) = group else { return Ok(false) };
    let names = group.status().borrow().names.clone();
    if names.is_empty() {
        let why = "it does not know the members of its region's group yet";
        return Err(CommandError::Unavailable(why.to_owned()));
    }
    let member = names.iter().find(|(id, name)| *name == node || id.to_string() == node);
    let Some((id, _)) = member else { return Ok(false) };
    group.release(*id, REMOVE_TIMEOUT - WAY).await.map_err(CommandError::Unavailable)?;
    Ok(true)
}

fn failed(error: CommitError) -> CommandError {
    match error {
        CommitError::Refused(why) => CommandError::Failed(why),
        CommitError::NoQuorum(why) => CommandError::NoQuorum(why),
        CommitError::NotDurable(why) => CommandError::NotDurable(why),
        CommitError::Unknown(why) => CommandError::Unknown(why),
        CommitError::Unavailable(why) => CommandError::Unavailable(why),
    }
}
