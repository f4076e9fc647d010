//! The way from `starling restart` to the node of a data directory. It needs no token, so a package's scripts can take it.

use std::{
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::Path,
    time::Duration,
};

use anyhow::{Context, ensure};
use nix::{
    sys::socket::{getsockopt, sockopt::PeerCredentials},
    unistd::geteuid,
};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};
use starling_base::unix_channel::Channel;
use tokio::net::UnixListener;

use super::{address_of, listen};

const ROOT: u32 = 0;
const PURPOSE: &str = "restart";
/// The pause when the process is out of files.
const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// It covers a slow withdrawal of routes, and the hand-over of pushed content.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// What the node tells the command.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Progress {
    Checked,
    /// The new process runs the node, but has not become ready in time. `Done` follows.
    NotReady,
    Done {
        pid: u32,
    },
    Failed {
        cause: String,
    },
}

pub(crate) struct Requests(UnixListener);

pub(crate) struct Request {
    pub user: u32,
    channel: Channel,
}

impl Requests {
    /// The node also runs without it.
    pub fn listen(data: &Path) -> Option<Self> {
        listen(data, PURPOSE, Type::SEQPACKET)
            .inspect_err(|error| tracing::warn!(%error, "`starling restart` cannot reach this node"))
            .ok()
            .map(Self)
    }

    /// It is cancel safe.
    pub async fn next(&self) -> Request {
        loop {
            let accepted = self.0.accept().await.and_then(|(stream, _)| stream.into_std()).map(Socket::from);
            match accepted
                .and_then(|socket| Ok(Request { user: user_of(&socket)?, channel: Channel(socket) }))
            {
                Ok(request) if [ROOT, geteuid().as_raw()].contains(&request.user) => return request,
                Ok(request) => {
                    request.tell(&Progress::Failed {
                        cause: "only root and the node's user may restart it".to_owned(),
                    });
                }
                Err(_) => tokio::time::sleep(ERROR_PAUSE).await,
            }
        }
    }
}

impl Request {
    /// The restart goes on if the command has left.
    pub fn tell(&self, progress: &Progress) {
        let _ = self.channel.send(progress, None);
    }

    pub fn refuse(self, error: &anyhow::Error) {
        let cause = format!("the restart has failed, and the node goes on as it was: {error:#}");
        tracing::error!("{cause}");
        self.tell(&Progress::Failed { cause });
    }
}

/// Asks the node to restart, and returns its reports. `None` means that no node there takes such a request.
pub fn ask(data: &Path) -> anyhow::Result<Option<impl FnMut() -> anyhow::Result<Progress> + use<>>> {
    let socket = Socket::new(Domain::UNIX, Type::SEQPACKET, None)?;
    match address_of(data, PURPOSE).and_then(|address| socket.connect(&address)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {
            return Ok(None);
        }
        connected => connected.with_context(|| data.display().to_string())?,
    }
    let user = user_of(&socket)?;
    let owns = |dir: &Path| dir.metadata().is_ok_and(|dir| dir.uid() == user);
    ensure!(
        user == ROOT || owns(data) || owns(&data.join("index")),
        "a process of the user {user} answers in the node's place"
    );
    let channel = Channel(socket);
    Ok(Some(move || {
        let report = channel.receive(Some(STEP_TIMEOUT));
        Ok(report.context("the node has not answered: it may be stopping, or restarting already")?.0)
    }))
}

fn user_of(socket: &Socket) -> io::Result<u32> {
    Ok(getsockopt(socket, PeerCredentials)?.uid())
}
