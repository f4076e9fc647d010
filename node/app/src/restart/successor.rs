//! The process that is to replace this one.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpListener, UdpSocket},
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::Child,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use socket2::{Domain, Socket, Type};
use starling_base::{listen::PassedSocket, tasks::spawn_blocking, unix_channel::Channel};
use tokio::time::{Instant, sleep};

use super::{DETACH, Message, own_command};
use crate::process::service_manager;

/// The time for the checks, for the start, and to become ready. Clients wait during the start.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for a killed process to end, and for a port to become free.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(10);

pub(crate) struct Successor {
    pub pid: u32,
    /// They stay open here, in case it fails.
    pub sockets: Vec<PassedSocket>,
    /// The process that starts the successor. While it is not reaped, no other process group can get its number.
    leader: Child,
    channel: Arc<Channel>,
}

impl Successor {
    /// Runs a new process up to the end of its checks. It has changed nothing by then.
    pub async fn check(sockets: Vec<PassedSocket>) -> anyhow::Result<Self> {
        ensure!(std::process::id() != 1, "the container would end with this process: restart the container");
        let (ours, theirs) = Socket::pair(Domain::UNIX, Type::SEQPACKET, None)?;
        ours.set_write_timeout(Some(RELEASE_TIMEOUT))?;
        let leader = own_command(DETACH).stdin(OwnedFd::from(theirs)).process_group(0).spawn();
        let leader = leader.context("the program cannot be started")?;
        let mut this = Self { pid: 0, sockets, leader, channel: Arc::new(Channel(ours)) };
        match this.receive(STEP_TIMEOUT).await {
            Ok(Message::Checked { pid }) => this.pid = pid,
            other => return Err(this.abandon(other).await),
        }
        Ok(this)
    }

    /// Lets it run the node, which this process has given up. After an error it has ended.
    pub async fn start(&self, mesh: Option<SocketAddr>) -> anyhow::Result<()> {
        await_free(mesh).await;
        let started = async {
            for PassedSocket { address, socket } in &self.sockets {
                self.channel.send(&Message::Socket { address: *address }, Some(socket.as_fd()))?;
            }
            self.channel.send(&Message::Start, None)?;
            self.receive(STEP_TIMEOUT).await
        };
        match started.await {
            Ok(Message::Started) => {
                service_manager::pass_main_to(self.pid);
                // If it has ended since, that is for the service manager to mend.
                let _ = self.channel.send(&Message::Main, None);
                Ok(())
            }
            other => {
                let error = self.abandon(other).await;
                await_free(mesh).await;
                Err(error)
            }
        }
    }

    /// Waits until it has what the mesh has, and asks for traffic.
    pub async fn becomes_ready(&self) -> bool {
        matches!(self.receive(STEP_TIMEOUT).await, Ok(Message::Ready))
    }

    pub fn terminate(&self) {
        let _ = kill(Pid::from_raw(self.pid.cast_signed()), Signal::SIGTERM);
    }

    /// Kills it for an answer that was not the expected one, and returns the cause.
    async fn abandon(&self, answer: anyhow::Result<Message>) -> anyhow::Error {
        let _ = killpg(Pid::from_raw(self.leader.id().cast_signed()), Signal::SIGKILL);
        while self.receive(RELEASE_TIMEOUT).await.is_ok() {}
        match answer {
            Ok(Message::Failed { cause }) => anyhow::Error::msg(cause),
            Ok(other) => anyhow::anyhow!("the new process has sent {other:?} out of turn"),
            Err(error) => error,
        }
    }

    async fn receive(&self, limit: Duration) -> anyhow::Result<Message> {
        let channel = Arc::clone(&self.channel);
        match spawn_blocking(move || channel.receive(Some(limit))).await? {
            Ok((message, _)) => Ok(message),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                bail!("the new process has not answered in {limit:?}")
            }
            Err(error) => Err(error).context("the new process has ended, and the node's log may say why"),
        }
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        let _ = self.leader.try_wait();
    }
}

/// libp2p closes its socket some time after its swarm, and does not say when. A port that stays taken fails the start.
async fn await_free(mesh: Option<SocketAddr>) {
    let Some(address) = mesh else { return };
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while (UdpSocket::bind(address).is_err() || TcpListener::bind(address).is_err())
        && Instant::now() < deadline
    {
        sleep(POLL_EVERY).await;
    }
}
