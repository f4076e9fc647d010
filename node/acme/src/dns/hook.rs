//! Runs the operator's program, with the arguments of lego's `exec` provider.

use std::{future::pending, path::Path, process::Stdio, time::Duration};

use tokio::{io::AsyncReadExt as _, process::Command, sync::Mutex, time::timeout};

use super::{Change, Proof};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The end of its standard error is quoted.
const QUOTED_BYTES_MAX: usize = 400;

/// A script may read a record set and write it back, so only one runs at a time.
static TURN: Mutex<()> = Mutex::const_new(());

pub(super) async fn run(program: &Path, change: Change, proof: &Proof) -> Result<(), String> {
    let _turn = TURN.lock().await;
    let action = if change == Change::Add { "present" } else { "cleanup" };
    let failed =
        |why: &str| format!("the hook `{} {action} {}.` fails: {why}", program.display(), proof.name);
    let mut command = Command::new(program);
    command.arg(action).arg(format!("{}.", proof.name)).arg(&proof.value);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| failed(&error.to_string()))?;
    let mut stderr = child.stderr.take().expect("it is piped");
    let mut quoted = Vec::with_capacity(4_096);
    let read = async {
        while stderr.read_buf(&mut quoted).await.is_ok_and(|count| count > 0) {
            quoted.drain(..quoted.len().saturating_sub(QUOTED_BYTES_MAX));
        }
        pending().await
    };
    // A process that the hook leaves behind may hold the pipe open, so the hook's exit decides.
    let ended = async {
        tokio::select! {
            biased;
            never = read => never,
            status = child.wait() => status,
        }
    };
    let why = match timeout(TIMEOUT, ended).await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it does not end within {TIMEOUT:?}"),
    };
    // The exit may have been noticed before the last output.
    let _ = timeout(Duration::from_secs(1), stderr.read_buf(&mut quoted)).await;
    let quoted = String::from_utf8_lossy(&quoted).replace(char::is_control, " ");
    Err(failed(format!("{why}: {}", quoted.trim()).trim_end_matches(": ")))
}
