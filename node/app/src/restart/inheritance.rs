//! What a process that starts gets from the service manager, or from the process that it replaces.

use std::{env, io, os::fd::AsFd};

use anyhow::{Context, bail};
use starling_base::{listen::PassedSocket, machine::Machine, unix_channel::Channel};

use super::{DETACH, Message, ROLE, TAKE_OVER, own_command};
use crate::{config::Config, doctor, process::service_manager};

/// The rest of a longer cause is only in the log.
const CAUSE_CHARS_MAX: usize = 8_000;

/// If this is dropped before the node has started, the service manager's listeners refuse connections. They would otherwise
/// accept clients that nobody answers.
pub struct Inheritance {
    sockets: Vec<PassedSocket>,
    former: Option<Channel>,
}

impl Inheritance {
    /// Returns `None` if this process has nothing more to do. Call it before starting threads, because it changes the environment.
    pub fn take() -> io::Result<Option<Self>> {
        match env::var(ROLE).as_deref() {
            Ok(DETACH) => own_command(TAKE_OVER).spawn().map(|_| None),
            Ok(TAKE_OVER) => {
                service_manager::set_main(false);
                let former = Channel(io::stdin().as_fd().try_clone_to_owned()?.into());
                // The former process knows by the channel that this one has ended, so no child may inherit it.
                nix::unistd::dup2_stdin(std::fs::File::open("/dev/null")?)?;
                Ok(Some(Self { sockets: Vec::new(), former: Some(former) }))
            }
            _ => Ok(Some(Self { sockets: service_manager::take_listeners(), former: None })),
        }
    }

    /// Checks the host, and blocks until any former process has given up the node.
    pub(crate) fn await_turn(&mut self, config: &Config) -> anyhow::Result<()> {
        let Some(former) = &self.former else { return Ok(()) };
        let findings = doctor::Preflight::begin(config).finish(Some(Machine::current().open_files));
        doctor::ensure_no_failure(findings, |warning| tracing::warn!("{warning}"))?;
        former.send(&Message::Checked { pid: std::process::id() }, None)?;
        loop {
            match former.receive(None).context("the former process has not handed over")? {
                (Message::Socket { address }, Some(socket)) => {
                    self.sockets.push(PassedSocket { address, socket })
                }
                (Message::Start, _) => return Ok(()),
                (other, _) => bail!("the former process has sent {other:?} out of turn"),
            }
        }
    }

    pub(crate) fn sockets(&self) -> &[PassedSocket] {
        &self.sockets
    }

    /// Blocks until the service manager knows this process. The returned function reports that the node is ready.
    pub(crate) fn report_start(&mut self) -> Option<impl FnOnce() + use<>> {
        self.sockets.clear();
        let former = self.former.take()?;
        // The node runs, also if the former process has ended meanwhile.
        let _ = former.send(&Message::Started, None).and_then(|()| former.receive::<Message>(None));
        service_manager::set_main(true);
        Some(move || drop(former.send(&Message::Ready, None)))
    }

    pub fn report_failure(self, cause: String) {
        if let Some(former) = &self.former {
            // The log has the cause too.
            let _ =
                former.send(&Message::Failed { cause: cause.chars().take(CAUSE_CHARS_MAX).collect() }, None);
        }
    }
}

impl Drop for Inheritance {
    fn drop(&mut self) {
        match self.former.take() {
            // The channel must close only with the process, which may still hold locks.
            Some(former) => std::mem::forget(former),
            None => self.sockets.iter().for_each(PassedSocket::refuse),
        }
    }
}
