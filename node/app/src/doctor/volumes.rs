//! Finds the volumes that a node could not use. It starts without them, so they are warnings.

use std::{path::Path, sync::mpsc::sync_channel, thread};

use anyhow::{Context, ensure};
use nix::unistd::{AccessFlags, eaccess};
use starling_api::doctor::Finding;
use starling_store::{VOLUME_DIRECTORY, VolumeSettings};

use super::CHECK_TIMEOUT;

/// Checks the volumes up to the first that hangs. That one keeps a thread, and must not prevent a restart.
pub(super) fn unusable(volumes: &[VolumeSettings], data: &Path) -> Vec<Finding> {
    let mut findings = Vec::new();
    for volume in volumes {
        let (sender, receiver) = sync_channel(1);
        let settings = volume.clone();
        let data = data.to_owned();
        thread::spawn(move || sender.send(check(&settings, &data)));

        let problem = format!("the node cannot use the volume {}", volume.path.display());
        let remedy = "mount a disk there that the node's user may write to, or change `store.volumes`";
        let finding = Finding::warning("limits", problem, remedy);
        match receiver.recv_timeout(CHECK_TIMEOUT) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => findings.push(finding.because(format!("{error:#}"))),
            Err(_) => {
                findings.push(finding.because("its disk does not answer"));
                break;
            }
        }
    }
    findings
}

fn check(volume: &VolumeSettings, data: &Path) -> anyhow::Result<()> {
    ensure!(volume.path.metadata()?.is_dir(), "it is no directory");
    ensure!(!volume.lacks_own_disk(data), "no disk of its own is mounted there");

    let cache = volume.path.join(VOLUME_DIRECTORY);
    let written = if cache.is_dir() { &cache } else { &volume.path };
    eaccess(written.as_path(), AccessFlags::W_OK | AccessFlags::X_OK).context("this user cannot write there")
}
