//! Looks for reasons why a node would not start on this machine. It changes nothing.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use anyhow::ensure;
use nix::unistd::{AccessFlags, eaccess, geteuid};
use starling_api::doctor::{Finding, Severity};
use starling_base::{access_log::Access, identity::KEY_FILE, output::causes};
use starling_rocksdb::formats;

use super::{
    Needs,
    listeners::{self, Wanted},
    of_note, unreadable_files, volumes,
};
use crate::config::{self, Config, Sources};

/// Returns what would keep a node with these sources from starting or working well.
pub fn obstacles(sources: &Sources) -> Vec<Finding> {
    obstacles_of_service(sources, None)
}

/// Returns the [`obstacles`] of a node whose service may open so many files.
pub fn obstacles_of_service(sources: &Sources, open_files_max: Option<u64>) -> Vec<Finding> {
    let config = match config::load(sources) {
        Ok(config) => config,
        Err(error) => {
            let finding = |problem: &config::Problem| {
                let text = format!("the node cannot start, because of a mistake at {}", problem.place);
                let remedy = "correct it; `starling config check FILE` checks again";
                let detail = [problem.key.as_str(), &problem.message].join(": ");
                Finding::failure("configuration", text, remedy).because(detail.trim_start_matches(": "))
            };
            return error.problems.iter().take(super::FINDINGS_MAX).map(finding).collect();
        }
    };
    let mut findings: Vec<_> = config.notes.iter().map(|note| of_note(note)).collect();
    findings.extend(unreadable_files(&config, sources.file.as_deref()));
    findings.extend(Preflight::begin(&config).finish(open_files_max));
    findings
}

/// Checks the machine for a configuration. A node would not start with a failure, and starts despite a warning.
///
/// It has two steps, which root takes as different users. Both block.
pub struct Preflight {
    findings: Vec<Finding>,
    addresses: Vec<Wanted>,
    needs: Needs,
}

impl Preflight {
    /// Checks the files, as the node's user. Loading the configuration has read those that it names.
    pub fn begin(config: &Config) -> Self {
        let mut this = Self::begin_before_joining(config, &config.node.data);
        this.findings.extend(of_identity(config));
        this
    }

    /// Checks the files of a node that will run on `data`. Its membership still lies in the data directory of `config`, without its key.
    pub fn begin_before_joining(config: &Config, data: &Path) -> Self {
        let mut findings = unusable_paths(config, data);
        findings.extend(volumes::unusable(&config.disks.volumes, data));
        let needs = Needs::before_start(config, data);
        // The node fits its cache into the memory and the disk that it has.
        findings.extend(needs.sizes(None).into_iter().map(|finding| finding.failing_if(false)));
        Self { findings, addresses: listeners::wanted(config), needs }
    }

    /// Checks the addresses, and returns all findings. The ports of a node that runs on the same data directory count as free.
    /// Only root can name another user's program that holds a port.
    ///
    /// `open_files_max` is the hard limit that the node's process will have, if that is known.
    pub fn finish(mut self, open_files_max: Option<u64>) -> Vec<Finding> {
        self.findings.extend(open_files_max.and_then(|files| self.needs.of_files(files)));
        self.findings.extend(listeners::unusable(self.addresses, &self.needs.data));
        self.findings
    }
}

/// Passes each warning to `warn`, and makes an error of the failures.
pub fn ensure_no_failure(findings: Vec<Finding>, warn: impl Fn(&str)) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for Finding { severity, problem, detail, remedy, .. } in findings {
        let detail = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
        let line = format!("{problem}{detail}: {remedy}");
        match severity {
            Severity::Failure => failures.push(line),
            Severity::Warning => warn(&line),
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Checks the data directory and the access log.
fn unusable_paths(config: &Config, data: &Path) -> Vec<Finding> {
    let Ok(data) = std::path::absolute(data) else { return Vec::new() };
    let mut written = Vec::from_iter(data.ancestors().find(|path| path.exists()).map(Path::to_owned));
    let log = &config.log.access;
    if log.access != Access::Off
        && let Some(file) = &log.file
        // `/dev/stdout` is another file in each process.
        && !file.starts_with("/dev")
    {
        written.push(if file.exists() { file.clone() } else { file.with_file_name(".") });
    }

    // What another user cannot write says little about the node.
    let is_other_user = fs::metadata(&data).is_ok_and(|data| data.uid() != geteuid().as_raw());
    let mut findings = Vec::new();
    for path in written {
        if let Err(error) = eaccess(path.as_path(), AccessFlags::W_OK) {
            let problem = format!("this user cannot write to {}: {}", path.display(), error.desc());
            let remedy = "give it to the node's user, or run this as that user";
            findings.push(Finding::failure("configuration", problem, remedy).failing_if(!is_other_user));
        }
    }
    if let Err(error) = formats::check(&data) {
        let finding =
            Finding::failure("configuration", "the data directory is too new", "follow that message");
        findings.push(finding.because(error));
    }
    findings
}

fn of_identity(config: &Config) -> Option<Finding> {
    let data = std::path::absolute(&config.node.data).ok()?;
    // Only the node's user can read its key.
    eaccess(data.ancestors().find(|path| path.exists())?, AccessFlags::W_OK).ok()?;
    let key = data.join(KEY_FILE);
    // Loading the identity would create a missing key.
    if !key.exists() {
        config.mesh.as_ref()?.ticket.as_ref()?;
        let problem = format!("the node has a ticket, but {} is missing", key.display());
        return Some(Finding::failure(
            "configuration",
            problem,
            "copy the key that belongs to the ticket there",
        ));
    }
    let error = crate::mesh::identity(&config.node, config.mesh.as_ref()).err()?;
    let finding =
        Finding::failure("configuration", "the node's key or ticket is unusable", "follow that message");
    Some(finding.because(causes(&error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_few_descriptors_for_the_service_are_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        for (limits, files, is_low) in [
            ("connections_max = 5000000", None, false),
            ("connections_max = 5000000", Some(5_001_000), false),
            ("connections_max = 5000000", Some(5_000_999), true),
            ("", Some(21_000), false),
            ("", Some(1_024), true),
        ] {
            let node = format!("data = {:?}\nhttp = '127.0.0.1:0'\nadmin = '127.0.0.1:0'", dir.path());
            let text = format!("[node]\n{node}\n[limits]\n{limits}");
            let config = config::parse_part("test", &text, &Sources::default()).unwrap();
            let findings = Preflight::begin(&config).finish(files);
            let found = findings.iter().find(|finding| finding.remedy.contains("LimitNOFILE"));
            assert_eq!(found.map(|found| found.severity), is_low.then_some(Severity::Warning), "{files:?}");
        }
    }
}
