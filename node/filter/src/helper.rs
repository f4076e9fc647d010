//! The privileged side: it answers one node, and removes the filter when that node has gone.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use anyhow::{Context, Result, bail, ensure};
use socket2::{Protocol, Socket};
use starling_base::unix_channel::Channel;

use crate::{
    keys::{self, Listener},
    messages::{Reply, Request},
    network::Network,
    program::Program,
};

/// Serves the node at the other end of a Unix socket of the type `SOCK_SEQPACKET`, until that closes. The node gets any error too.
pub fn serve(socket: OwnedFd) -> Result<()> {
    let channel = Channel(socket.into());
    let served = answer(&channel);
    if let Err(error) = &served {
        // The node may be what has failed.
        let _ = channel.send(&Reply::Failed { cause: format!("{error:#}") }, None);
    }
    served
}

fn answer(channel: &Channel) -> Result<()> {
    let Some((first, _)) = receive(channel)? else { return Ok(()) };
    ensure!(first == Request::Load, "the node has sent {first:?} out of turn");
    let network = Network::connect().context("the kernel's tables of the network cannot be read")?;
    let (device, device_index) = network.create_device()?;
    let mut program = Program::load(device_index)?;
    channel.send(&Reply::Done, Some(device.as_fd()))?;

    let mut listeners = Vec::new();
    while let Some((request, file)) = receive(channel)? {
        let mut reply = Reply::Done;
        match (request, file) {
            (Request::Listener, Some(socket)) => {
                let listener = listener(socket.into())?;
                let (Listener::Tcp(address) | Listener::Udp(address)) = listener;
                program.add_port(address.port())?;
                listeners.push(listener);
            }
            (Request::Renew { prefixes }, _) => {
                ensure!(device.is_running().unwrap_or(false), "the TUN device has been deleted or set down");
                program.set_listeners(keys::of_listeners(
                    &listeners,
                    &network.local_networks()?,
                    &prefixes,
                ))?;
                program.attach(&network.interfaces()?)?;
                program.renew()?;
                reply = Reply::Renewed { banned_packets: program.banned_packets()? };
            }
            (Request::Ban(networks), _) => program.ban(&networks)?,
            (Request::Unban(networks), _) => program.unban(&networks)?,
            (other, _) => bail!("the node has sent {other:?} out of turn"),
        }
        channel.send(&reply, None)?;
    }
    Ok(())
}

/// Returns `None` once the node has gone.
fn receive(channel: &Channel) -> Result<Option<(Request, Option<OwnedFd>)>> {
    match channel.receive(None) {
        Ok(request) => Ok(Some(request)),
        Err(error)
            if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
        {
            Ok(None)
        }
        Err(error) => Err(error).context("the node's request cannot be read"),
    }
}

/// Only the holder of a port has a socket that is bound to it.
fn listener(socket: Socket) -> Result<Listener> {
    let address = socket.local_addr()?.as_socket().context("the node has sent a socket without a port")?;
    match socket.protocol()? {
        Some(Protocol::TCP) if socket.is_listener()? => Ok(Listener::Tcp(address)),
        Some(Protocol::UDP) => Ok(Listener::Udp(address)),
        _ => bail!("the node's socket for {address} does not listen"),
    }
}
