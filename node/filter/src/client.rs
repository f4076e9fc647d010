//! The node's handle to its filter. All calls block.

use std::{
    collections::BTreeSet,
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use ipnet::IpNet;
use socket2::{Domain, SockAddr, Socket, Type};
use starling_base::unix_channel::Channel;

use crate::{
    helper,
    messages::{NETWORKS_MAX, Reply, Request},
};

/// The first reply includes the start of the helper's process.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A loaded filter. Dropping it removes the filter, and so should any error.
pub struct Filter {
    channel: Channel,
    banned: BTreeSet<IpNet>,
}

impl Filter {
    /// Loads a filter for the ports of these sockets, by the helper at `helper` or else by this process. It returns the device from
    /// which the node reads packets too. The filter does nothing before [`renew`](Self::renew).
    pub fn open(helper: &Path, listeners: &[OwnedFd]) -> Result<(Self, OwnedFd)> {
        let socket = Socket::new(Domain::UNIX, Type::SEQPACKET, None)?;
        socket.set_write_timeout(Some(REPLY_TIMEOUT))?;
        let name = helper.display();
        match socket.connect(&SockAddr::unix(helper)?) {
            Ok(()) => {
                Self::load(socket, listeners).with_context(|| format!("the helper at {name} has failed"))
            }
            Err(error) => Self::load(own_helper()?, listeners).with_context(|| {
                format!("no helper answers at {name} ({error}), and the node cannot load the filter itself")
            }),
        }
    }

    fn load(socket: Socket, listeners: &[OwnedFd]) -> Result<(Self, OwnedFd)> {
        let filter = Self { channel: Channel(socket), banned: BTreeSet::new() };
        let (_, device) = filter.ask(&Request::Load, None)?;
        for listener in listeners {
            filter.ask(&Request::Listener, Some(listener.as_fd()))?;
        }
        Ok((filter, device.context("it has sent no device")?))
    }

    /// Keeps the filter active for some seconds, and returns how many packets of banned networks it has dropped. The node gets
    /// packets only for the anycast `prefixes`.
    pub fn renew(&self, prefixes: Vec<IpNet>) -> Result<u64> {
        match self.ask(&Request::Renew { prefixes }, None)? {
            (Reply::Renewed { banned_packets }, _) => Ok(banned_packets),
            (other, _) => bail!("the helper has replied {other:?}"),
        }
    }

    /// Replaces the banned networks.
    pub fn ban(&mut self, wanted: BTreeSet<IpNet>) -> Result<()> {
        // Removing first keeps the number within the limit.
        for networks in Vec::from_iter(self.banned.difference(&wanted).copied()).chunks(NETWORKS_MAX) {
            self.ask(&Request::Unban(networks.to_vec()), None)?;
        }
        for networks in Vec::from_iter(wanted.difference(&self.banned).copied()).chunks(NETWORKS_MAX) {
            self.ask(&Request::Ban(networks.to_vec()), None)?;
        }
        self.banned = wanted;
        Ok(())
    }

    fn ask(&self, request: &Request, file: Option<BorrowedFd<'_>>) -> Result<(Reply, Option<OwnedFd>)> {
        self.channel.send(request, file).context("the helper has ended")?;
        match self.channel.receive(Some(REPLY_TIMEOUT)).context("the helper does not reply")? {
            (Reply::Failed { cause }, _) => bail!(cause),
            reply => Ok(reply),
        }
    }
}

/// Starts a helper on a thread, which ends when the returned socket closes.
fn own_helper() -> io::Result<Socket> {
    let (own, other) = Socket::pair(Domain::UNIX, Type::SEQPACKET, None)?;
    // The node gets any error as a reply.
    thread::Builder::new().name("filter".to_owned()).spawn(move || drop(helper::serve(other.into())))?;
    Ok(own)
}
