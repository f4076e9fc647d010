//! One process replaces another, without closing the listeners or breaking a response.
//!
//! | the former process ([`Successor`]) | the new process ([`Inheritance`]) |
//! | --- | --- |
//! | takes a [`Request`], and runs its own command line again | reads its configuration, and checks the host: `checked` |
//! | gives up the mesh and the store, and sends each `socket`, then `start` | opens them: `started` |
//! | names it to the service manager: `main` | speaks for the service, and catches up with the mesh: `ready` |
//! | answers the request | |
//!
//! The new process may say `failed` at any step. The next release must understand these messages, and those of a request and of [`former`].

pub(crate) mod former;
mod inheritance;
mod request;
mod successor;

use std::{io, net::SocketAddr, os::unix::fs::MetadataExt, path::Path};

use serde::{Deserialize, Serialize};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::UnixListener;

pub use self::{
    inheritance::Inheritance,
    request::{Progress, ask},
};
pub(crate) use self::{
    request::{Request, Requests},
    successor::Successor,
};

/// With this variable, standard input is a channel to the former process. Names that begin with `STARLING_` are keys.
const ROLE: &str = "_STARLING_RESTART";
/// The role of a process that only starts the successor and exits. A service manager sees the end of its own children alone, and
/// adopts an orphan.
const DETACH: &str = "detach";
const TAKE_OVER: &str = "take-over";
const BACKLOG: i32 = 128;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Message {
    Checked { pid: u32 },
    Socket { address: SocketAddr },
    Start,
    Started,
    Main,
    Ready,
    Failed { cause: String },
}

/// The command line of this process. It names the program as its caller did, so it follows a link that has changed since.
fn own_command(role: &str) -> std::process::Command {
    let mut words = std::env::args_os();
    let mut command = std::process::Command::new(words.next().unwrap_or_default());
    command.args(words).env(ROLE, role).env_remove("WATCHDOG_PID");
    command
}

/// A name in the abstract namespace of unix(7), which leaves no file behind. All paths of a directory lead to one name. Anybody can
/// use it, so each side must check the other's user.
fn address_of(data: &Path, purpose: &str) -> io::Result<SockAddr> {
    let dir = data.metadata()?;
    SockAddr::unix(format!("\0starling-{purpose}-{}-{}", dir.dev(), dir.ino()))
}

fn listen(data: &Path, purpose: &str, kind: Type) -> io::Result<UnixListener> {
    let socket = Socket::new(Domain::UNIX, kind.nonblocking(), None)?;
    socket.bind(&address_of(data, purpose)?)?;
    socket.listen(BACKLOG)?;
    UnixListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use starling_edge::PassedWrite;

    use super::{Message::*, *};

    #[test]
    fn the_messages_between_two_releases_keep_their_form() {
        let (address, cause) = (([127, 0, 0, 1], 80).into(), || "why".to_owned());
        assert_eq!(
            json!([
                Checked { pid: 7 },
                Message::Socket { address },
                Start,
                Started,
                Main,
                Ready,
                Failed { cause: cause() }
            ]),
            json!([
                { "step": "checked", "pid": 7 },
                { "step": "socket", "address": "127.0.0.1:80" },
                { "step": "start" },
                { "step": "started" },
                { "step": "main" },
                { "step": "ready" },
                { "step": "failed", "cause": "why" },
            ])
        );
        let written = starling_edge::WrittenUrl { service: "site".to_owned(), url: "a/b".to_owned() };
        let groups = PassedWrite::Groups { service: "site".to_owned(), names: vec!["c".to_owned()] };
        assert_eq!(
            json!(PassedWrite::Urls(vec![written])),
            json!({ "urls": [{ "service": "site", "url": "a/b" }] })
        );
        assert_eq!(json!(groups), json!({ "groups": { "service": "site", "names": ["c"] } }));
        assert_eq!(json!(Progress::NotReady), json!({ "step": "not_ready" }));
        assert_eq!(
            json!([Progress::Checked, Progress::Done { pid: 7 }, Progress::Failed { cause: cause() }]),
            json!([{ "step": "checked" }, { "step": "done", "pid": 7 }, { "step": "failed", "cause": "why" }])
        );
    }
}
