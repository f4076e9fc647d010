//! A long-running `starling` command beside a node.

use std::process::Stdio;

use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    process::{Child, ChildStdin, Command},
    sync::watch,
    time::timeout,
};

use super::{
    command::{command, command_in},
    process::signal,
};
use crate::TEST_TIMEOUT;

/// The process and its output lines. It is killed on drop.
pub struct Sidecar {
    child: Child,
    input: Option<ChildStdin>,
    printed_lines: watch::Receiver<Vec<String>>,
    complaints: watch::Receiver<Vec<String>>,
}

impl Sidecar {
    pub fn start(arguments: &[&str]) -> Self {
        Self::run(command(), arguments)
    }

    /// Starts the command in a network namespace.
    pub fn start_in(namespace: &str, arguments: &[&str]) -> Self {
        Self::run(command_in(namespace), arguments)
    }

    /// Starts a command that runs any `starling`.
    pub fn run(mut command: Command, arguments: &[&str]) -> Self {
        command
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("starling {arguments:?}: {error}"));
        let input = child.stdin.take();
        let printed_lines = collect(child.stdout.take().expect("standard output is piped"), |_| ());
        let complaints =
            collect(child.stderr.take().expect("standard error is piped"), |line| eprintln!("{line}"));
        Self { child, input, printed_lines, complaints }
    }

    /// The lines of its standard output so far.
    pub fn printed(&self) -> Vec<String> {
        self.printed_lines.borrow().clone()
    }

    /// Waits until the output satisfies the predicate.
    pub async fn until(&self, what: &str, is_so: impl Fn(&[String]) -> bool) {
        let mut changes = self.printed_lines.clone();
        let is_there = timeout(TEST_TIMEOUT, changes.wait_for(|printed_lines| is_so(printed_lines))).await;
        assert!(matches!(is_there, Ok(Ok(_))), "never: {what}; it said {:#?}", self.printed());
    }

    /// Waits for a line of standard error that has this text.
    pub async fn complains(&self, text: &str) {
        let mut changes = self.complaints.clone();
        let is_there =
            timeout(TEST_TIMEOUT, changes.wait_for(|lines| lines.iter().any(|line| line.contains(text))))
                .await;
        assert!(matches!(is_there, Ok(Ok(_))), "it never said {text:?}");
    }

    /// Sends a signal (`TERM`, `STOP`).
    pub async fn signal(&self, name: &str) {
        signal(self.child.id().expect("it was not waited for"), name).await;
    }

    /// Closes its standard input.
    pub fn close_input(&mut self) {
        self.input = None;
    }

    /// Waits for the exit and returns its code.
    pub async fn exited(&mut self) -> Option<i32> {
        let status = timeout(TEST_TIMEOUT, self.child.wait()).await.expect("it did not end");
        let code = status.expect("a child can be waited for").code();
        // The output is complete when the pipe closes.
        let mut printed_lines = self.printed_lines.clone();
        let _ = timeout(TEST_TIMEOUT, async { while printed_lines.changed().await.is_ok() {} }).await;
        code
    }
}

fn collect(pipe: impl AsyncRead + Send + Unpin + 'static, show: fn(&str)) -> watch::Receiver<Vec<String>> {
    let (sender, collected) = watch::channel(Vec::new());
    let mut lines = BufReader::new(pipe).lines();
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            show(&line);
            sender.send_modify(|collected: &mut Vec<String>| collected.push(line));
        }
    });
    collected
}
