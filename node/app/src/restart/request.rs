//! The way from `starling restart` to the node of a data directory.
//!
//! The node listens in the abstract namespace of unix(7), so a package's scripts need no token and no file stays behind. Anybody can
//! use such a name, so each side checks the other's user.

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
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::io::{Interest, unix::AsyncFd};

use super::channel::Channel;

const ROOT: u32 = 0;
const BACKLOG: i32 = 16;
/// The pause when the process is out of files.
const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// It covers a slow withdrawal of routes, and the hand-over of pushed content.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// What the node tells the command.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Progress {
    Checked,
    Done { pid: u32 },
    Failed { cause: String },
}

pub(crate) struct Requests(AsyncFd<Socket>);

pub(crate) struct Request {
    pub user: u32,
    channel: Channel,
}

impl Requests {
    /// The node also runs without it.
    pub fn listen(data: &Path) -> Option<Self> {
        let listen = || {
            let socket = Socket::new(Domain::UNIX, Type::SEQPACKET.nonblocking(), None)?;
            socket.bind(&address_of(data)?)?;
            socket.listen(BACKLOG)?;
            AsyncFd::new(socket)
        };
        listen()
            .inspect_err(|error| tracing::warn!(%error, "`starling restart` cannot reach this node"))
            .ok()
            .map(Self)
    }

    /// It is cancel safe.
    pub async fn next(&self) -> Request {
        loop {
            let accepted = self.0.async_io(Interest::READABLE, Socket::accept).await;
            match accepted
                .and_then(|(socket, _)| Ok(Request { user: user_of(&socket)?, channel: Channel(socket) }))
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
    match address_of(data).and_then(|address| socket.connect(&address)) {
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

/// All paths of a directory lead to one name.
fn address_of(data: &Path) -> io::Result<SockAddr> {
    let dir = data.metadata()?;
    SockAddr::unix(format!("\0starling-restart-{}-{}", dir.dev(), dir.ino()))
}

fn user_of(socket: &Socket) -> io::Result<u32> {
    Ok(getsockopt(socket, PeerCredentials)?.uid())
}
