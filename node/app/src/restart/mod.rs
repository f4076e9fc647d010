//! One process replaces another, without closing the listeners or breaking a response.
//!
//! | the former process ([`Successor`]) | the new process ([`Inheritance`]) |
//! | --- | --- |
//! | takes a [`Request`], and runs its own command line again | reads its configuration, and checks the host: `checked` |
//! | gives up the mesh and the store, and sends each `socket`, then `start` | opens them: `started` |
//! | names it to the service manager: `main` | speaks for the service |
//!
//! The new process may say `failed` at any step. The next release must understand these messages, and those of a request.

mod channel;
mod inheritance;
mod request;
mod successor;

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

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

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Message {
    Checked { pid: u32 },
    Socket { address: SocketAddr },
    Start,
    Started,
    Main,
    Failed { cause: String },
}

/// The command line of this process. It names the program as its caller did, so it follows a link that has changed since.
fn own_command(role: &str) -> std::process::Command {
    let mut words = std::env::args_os();
    let mut command = std::process::Command::new(words.next().unwrap_or_default());
    command.args(words).env(ROLE, role).env_remove("WATCHDOG_PID");
    command
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Message::*, *};

    #[test]
    fn the_messages_between_two_releases_keep_their_form() {
        let (address, cause) = (([127, 0, 0, 1], 80).into(), || "why".to_owned());
        assert_eq!(
            json!([Checked { pid: 7 }, Socket { address }, Start, Started, Main, Failed { cause: cause() }]),
            json!([
                { "step": "checked", "pid": 7 },
                { "step": "socket", "address": "127.0.0.1:80" },
                { "step": "start" },
                { "step": "started" },
                { "step": "main" },
                { "step": "failed", "cause": "why" },
            ])
        );
        assert_eq!(
            json!([Progress::Checked, Progress::Done { pid: 7 }, Progress::Failed { cause: cause() }]),
            json!([{ "step": "checked" }, { "step": "done", "pid": 7 }, { "step": "failed", "cause": "why" }])
        );
    }
}
