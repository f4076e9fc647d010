//! The process of a node, from its start until it is gone.

use std::{fs, net::SocketAddr, path::Path, process::Stdio, time::Duration};

use tokio::{
    fs::File,
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdout, Command},
    sync::oneshot,
    task::JoinHandle,
    time::timeout,
};

use super::{
    NodeBuilder, binary,
    command::{command, command_in, command_under},
};
use crate::{TEST_TIMEOUT, logs::NodeLogs};

/// Unlike most waits, a start is all work. With many services it takes seconds of CPU, of which a busy machine gives a node little.
const START_TIMEOUT: Duration = TEST_TIMEOUT.saturating_mul(5);

/// A running process and where it listens.
pub(super) struct Running {
    pub child: Child,
    pub pid: u32,
    pub listening: Listening,
    pub stdout: JoinHandle<()>,
}

/// The listeners that the node prints before `ready`.
#[derive(Clone, Debug, Default)]
pub(super) struct Listening {
    pub http: Option<SocketAddr>,
    pub https: Option<SocketAddr>,
    pub admin: Option<SocketAddr>,
    pub mesh: Option<SocketAddr>,
    pub dns: Option<SocketAddr>,
}

impl Running {
    /// Starts the process and waits for `ready`. If it exits first, the error is its standard error.
    pub async fn start(builder: &NodeBuilder, dir: &Path, logs: &NodeLogs) -> Result<Self, String> {
        let append = |path: &Path| {
            let file = fs::OpenOptions::new().create(true).append(true).open(path);
            file.expect("a log can be written")
        };
        let mut command = match (&builder.namespace, &builder.wrapper[..]) {
            (Some(namespace), _) => command_in(namespace),
            (None, [program, arguments @ ..]) => command_under(program, arguments),
            (None, []) => command(),
        };
        if let Some(library) = &builder.fault_library {
            command.env("LD_PRELOAD", library).env("STARLING_FAULT", dir.join("fault"));
        }
        command
            .args(builder.arguments(dir))
            .envs(builder.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(append(&logs.stderr))
            .kill_on_drop(true);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{}: {error}", binary().display()));
        let pid = child.id().expect("a child that was not waited for has an id");
        let stdout = child.stdout.take().expect("standard output is piped");
        let (tell, told) = oneshot::channel();
        let stdout = tokio::spawn(read_stdout(stdout, File::from_std(append(&logs.stdout)), tell));
        match timeout(START_TIMEOUT, told).await {
            Ok(Ok(listening)) => Ok(Self { child, pid, listening, stdout }),
            _ => Err(fs::read_to_string(&logs.stderr).unwrap_or_default()),
        }
    }
}

/// Sends a signal (`TERM`, `STOP`) to a process.
pub(super) async fn signal(pid: u32, name: &str) {
    let (kill, pid) = (format!("-{name}"), pid.to_string());
    let status = Command::new("kill").args([&kill, &pid]).status().await;
    assert!(status.is_ok_and(|status| status.success()), "kill {kill} {pid} failed");
}

/// The failure message for a node that did not become ready.
pub(super) fn not_ready(log: &str) -> String {
    format!("the node did not become ready; its standard error:\n{}", tail(log))
}

/// Copies the standard output to a file, and sends the listeners at `ready`.
async fn read_stdout(stdout: ChildStdout, mut log: File, tell: oneshot::Sender<Listening>) {
    let mut lines = BufReader::new(stdout).lines();
    let mut listening = Listening::default();
    let mut tell = Some(tell);
    while let Ok(Some(line)) = lines.next_line().await {
        let _ = log.write_all(format!("{line}\n").as_bytes()).await;
        let _ = log.flush().await;
        let Some((name, address)) = line.strip_prefix("listening ").and_then(|rest| rest.split_once('='))
        else {
            if line == "ready"
                && let Some(tell) = tell.take()
            {
                let _ = tell.send(listening.clone());
            }
            continue;
        };
        let address = address.trim().parse().ok();
        match name {
            "http" => listening.http = address,
            "https" => listening.https = address,
            "admin" => listening.admin = address,
            "mesh" => listening.mesh = address,
            "dns" => listening.dns = address,
            _ => {}
        }
    }
}

/// The last lines of a log.
pub(super) fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(60)..].join("\n")
}
