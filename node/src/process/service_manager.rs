//! What the node tells the service manager that started it, as systemd's sd_notify(3) has it.
//!
//! Each word is a datagram to the socket that `NOTIFY_SOCKET` names. Where nobody named one, nothing is said; where the
//! service manager cannot be reached, the node goes on all the same.
//!
//! | when | what is said |
//! | --- | --- |
//! | `/readyz` says yes | `READY=1` |
//! | the configuration is read again, for whatever reason | `RELOADING=1`, then `READY=1` |
//! | the node drains | `STOPPING=1`, and how long that may take |
//! | twice in each `WATCHDOG_USEC` | `WATCHDOG=1`, for as long as the runtime goes on |
//! | clients' listeners are open | `FDSTORE=1` with each: they stay open until the next process takes them over |

use std::{
    env,
    ffi::OsStr,
    io::{self, IoSlice},
    net::SocketAddr,
    os::{
        fd::{AsRawFd, RawFd},
        unix::{ffi::OsStrExt, net::UnixDatagram},
    },
    path::Path,
    process,
    time::Duration,
};

use nix::{
    sys::socket::{ControlMessage, MsgFlags, UnixAddr, sendmsg},
    time::{ClockId, clock_gettime},
};
use tokio::{runtime::Handle, task::JoinSet};

use crate::front::Front;

/// A service manager that takes no message for so long is not waited for.
const PATIENCE: Duration = Duration::from_secs(1);

/// Says that the node is ready, for the first time or again.
pub fn ready(status: &str) {
    tell(&format!("READY=1\nSTATUS={status}"));
}

/// Says that the configuration is being read; [`ready`] has to follow.
pub fn reloading() {
    // systemd takes the `READY=1` that answers a reload for one that came after this time.
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
    tell(&format!("RELOADING=1\nMONOTONIC_USEC={}\nSTATUS=reading the configuration", now.as_micros()));
}

/// Says that the node drains, which takes no longer than `limit`.
pub fn stopping(limit: Duration) {
    tell(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}\nSTATUS=draining", limit.as_micros()));
}

/// Has the listeners for clients kept open when the process ends, so that a restart refuses nobody: who connects
/// meanwhile waits for the next process, which finds them by [`listen::inherit`](crate::listen::inherit).
///
/// A service manager that keeps no files (`FileDescriptorStoreMax=` of systemd) lets them go, and says nothing.
pub fn keep_listeners(front: &mut Front) {
    if env::var_os(SOCKET).is_none() {
        return;
    }
    for (address, socket) in front.sockets() {
        let name = file_name(address);
        said(send(&format!("FDSTORE=1\nFDNAME={name}"), &[socket.as_raw_fd()]));
    }
    front.outlive();
}

/// Tells that the runtime goes on, for as long as it is held.
#[must_use = "it tells nothing more when it is dropped"]
pub struct KeepAlive {
    _beat: JoinSet<()>,
}

impl KeepAlive {
    /// Begins if the service manager wants to hear it.
    pub fn start(runtime: &Handle) -> Self {
        let mut beat = JoinSet::new();
        if let Some(limit) = watchdog_limit(|name| env::var(name).ok()) {
            let beating = async move {
                loop {
                    tell("WATCHDOG=1");
                    tokio::time::sleep(limit / 2).await;
                }
            };
            beat.spawn_on(beating, runtime);
        }
        Self { _beat: beat }
    }
}

const SOCKET: &str = "NOTIFY_SOCKET";

/// After so long without a word the service manager takes this process for dead; none when it does not watch it.
fn watchdog_limit(variable: impl Fn(&str) -> Option<String>) -> Option<Duration> {
    let is_for_another = variable("WATCHDOG_PID").is_some_and(|pid| pid != process::id().to_string());
    let limit = variable("WATCHDOG_USEC")?.parse().ok().filter(|&limit| limit > 0)?;
    (!is_for_another).then_some(Duration::from_micros(limit))
}

/// A name that systemd takes for a file: it separates them by colons.
fn file_name(address: SocketAddr) -> String {
    address.to_string().replace(':', "_")
}

fn tell(message: &str) {
    said(send(message, &[]));
}

fn said(sent: io::Result<()>) {
    if let Err(error) = sent {
        tracing::warn!(%error, "the service manager could not be notified");
    }
}

fn send(message: &str, files: &[RawFd]) -> io::Result<()> {
    match env::var_os(SOCKET) {
        Some(name) => send_to(&name, message, files),
        None => Ok(()),
    }
}

fn send_to(name: &OsStr, message: &str, files: &[RawFd]) -> io::Result<()> {
    let address = match name.as_bytes() {
        // Linux has sockets without a file (unix(7)).
        [b'@', name @ ..] => UnixAddr::new_abstract(name)?,
        _ => UnixAddr::new(Path::new(name))?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(PATIENCE))?;
    let (text, rights) = ([IoSlice::new(message.as_bytes())], [ControlMessage::ScmRights(files)]);
    let rights = if files.is_empty() { &[][..] } else { &rights };
    sendmsg(socket.as_raw_fd(), &text, rights, MsgFlags::MSG_NOSIGNAL, Some(&address))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::{linux::net::SocketAddrExt, unix::net};

    use super::*;

    #[test]
    fn a_socket_without_a_file_hears_it_too() {
        let name = format!("starling-test-{}", process::id());
        let address = net::SocketAddr::from_abstract_name(&name).expect("it is a name");
        let manager = UnixDatagram::bind_addr(&address).expect("nobody has it");
        send_to(OsStr::new(&format!("@{name}")), "READY=1", &[]).expect("it is heard");
        let mut message = [0; 64];
        let length = manager.recv(&mut message).expect("it was sent");
        assert_eq!(&message[..length], b"READY=1");
    }

    #[test]
    fn the_watchdog_is_told_only_by_whom_it_watches() {
        let limit = |usec: &'static str, pid: Option<String>| {
            watchdog_limit(|name| if name == "WATCHDOG_PID" { pid.clone() } else { Some(usec.to_owned()) })
        };
        assert_eq!(limit("3000000", None), Some(Duration::from_secs(3)));
        assert_eq!(limit("3000000", Some(process::id().to_string())), Some(Duration::from_secs(3)));
        assert_eq!(limit("3000000", Some("1".to_owned())), None);
        assert_eq!((limit("0", None), limit("soon", None)), (None, None));
        assert_eq!(watchdog_limit(|_| None), None);
    }

    #[test]
    fn names_of_files_have_no_colons() {
        assert_eq!(file_name("0.0.0.0:80".parse().expect("an address")), "0.0.0.0_80");
        assert_eq!(file_name("[::]:443".parse().expect("an address")), "[__]_443");
    }
}
