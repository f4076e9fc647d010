//! Notifies the service manager by sd_notify(3).
//!
//! Each message is a datagram to `NOTIFY_SOCKET`, if that is set. A failure to send does not stop the node.
//!
//! | when | message |
//! | --- | --- |
//! | the listeners serve | `READY=1` |
//! | any reload | `RELOADING=1`, then `READY=1` |
//! | the node drains | `STOPPING=1`, and how long that may take |
//! | four times in each `WATCHDOG_USEC` | `WATCHDOG=1`, while the runtime makes progress |
//! | the node has started | `FDSTORE=1` with each listener for clients: they stay open until the next process takes them over |
//! | a new process has taken over | `MAINPID=` |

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
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use nix::{
    sys::socket::{ControlMessage, MsgFlags, UnixAddr, sendmsg},
    time::{ClockId, clock_gettime},
};
use starling_base::listen::PassedSocket;
use tokio::{runtime::Handle, task::JoinSet};

/// The timeout for sending a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

static IS_MAIN: AtomicBool = AtomicBool::new(true);

/// Reports readiness after startup or a reload.
pub fn ready(status: &str) {
    notify(&format!("READY=1\nSTATUS={status}"));
}

/// Reports a reload. [`ready`] must follow.
pub fn reloading() {
    // systemd uses this time to match the next `READY=1` to its reload request.
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
    notify(&format!("RELOADING=1\nMONOTONIC_USEC={}\nSTATUS=reading the configuration", now.as_micros()));
}

/// Reports a drain that takes at most `limit`.
pub fn stopping(limit: Duration) {
    notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}\nSTATUS=draining", limit.as_micros()));
}

pub fn is_present() -> bool {
    env::var_os(SOCKET).is_some()
}

/// Stores the client listeners with the service manager, so that a restart refuses no connection.
///
/// Without `FileDescriptorStoreMax=`, systemd silently discards them.
pub fn keep_listeners(listeners: &[PassedSocket]) {
    for PassedSocket { address, socket } in listeners {
        log_failure(send(&format!("FDSTORE=1\nFDNAME={}", file_name(*address)), &[socket.as_raw_fd()]));
    }
}

/// Takes the listeners out of the store while the node starts. If it crashes meanwhile, they close with it.
pub fn take_listeners() -> Vec<PassedSocket> {
    let listeners = PassedSocket::of_service_manager();
    for listener in &listeners {
        notify(&format!("FDSTOREREMOVE=1\nFDNAME={}", file_name(listener.address)));
    }
    listeners
}

/// Of several processes that overlap, only one speaks for the service.
pub fn set_main(is_main: bool) {
    IS_MAIN.store(is_main, SeqCst);
}

pub fn pass_main_to(pid: u32) {
    notify(&format!("WATCHDOG=1\nMAINPID={pid}"));
    set_main(false);
}

/// Sends watchdog pings from the runtime until it is dropped.
#[must_use = "it tells nothing more when it is dropped"]
pub struct KeepAlive {
    _beat: JoinSet<()>,
}

impl KeepAlive {
    /// Starts the pings if the service manager expects them.
    pub fn start(runtime: &Handle) -> Self {
        let mut beat = JoinSet::new();
        if let Some(limit) = watchdog_limit(|name| env::var(name).ok()) {
            let beating = async move {
                loop {
                    notify("WATCHDOG=1");
                    tokio::time::sleep(limit / 4).await;
                }
            };
            beat.spawn_on(beating, runtime);
        }
        Self { _beat: beat }
    }
}

const SOCKET: &str = "NOTIFY_SOCKET";

/// The service manager's watchdog timeout, if it watches this process.
fn watchdog_limit(variable: impl Fn(&str) -> Option<String>) -> Option<Duration> {
    let is_for_another = variable("WATCHDOG_PID").is_some_and(|pid| pid != process::id().to_string());
    let limit = variable("WATCHDOG_USEC")?.parse().ok().filter(|&limit| limit > 0)?;
    (!is_for_another).then_some(Duration::from_micros(limit))
}

/// A descriptor name without colons, which systemd uses as separators.
fn file_name(address: SocketAddr) -> String {
    address.to_string().replace(':', "_")
}

fn notify(message: &str) {
    log_failure(send(message, &[]));
}

fn log_failure(sent: io::Result<()>) {
    if let Err(error) = sent {
        tracing::warn!(%error, "the service manager could not be notified");
    }
}

fn send(message: &str, files: &[RawFd]) -> io::Result<()> {
    match env::var_os(SOCKET).filter(|_| IS_MAIN.load(SeqCst)) {
        Some(name) => send_to(&name, message, files),
        None => Ok(()),
    }
}

fn send_to(name: &OsStr, message: &str, files: &[RawFd]) -> io::Result<()> {
    let address = match name.as_bytes() {
        // This is an abstract socket (unix(7)).
        [b'@', name @ ..] => UnixAddr::new_abstract(name)?,
        _ => UnixAddr::new(Path::new(name))?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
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
    fn an_abstract_socket_receives_notifications_too() {
        let name = format!("starling-test-{}", process::id());
        let address = net::SocketAddr::from_abstract_name(&name).expect("it is a name");
        let manager = UnixDatagram::bind_addr(&address).expect("nobody has it");
        send_to(OsStr::new(&format!("@{name}")), "READY=1", &[]).expect("it is heard");
        let mut message = [0; 64];
        let length = manager.recv(&mut message).expect("it was sent");
        assert_eq!(&message[..length], b"READY=1");
    }

    #[test]
    fn the_watchdog_applies_only_to_the_watched_process() {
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
