//! This machine as the node's service sees it: its variables, its working directory and its user.

use std::{
    collections::BTreeMap,
    ffi::{CString, OsString},
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context;
use clap::{Args, FromArgMatches};
use nix::unistd::{Gid, Uid, User, getegid, geteuid, getgrouplist, getgroups, setegid, seteuid, setgroups};
use starling_api::doctor::Finding;
use starling_app::{
    config::{self, Override, PACKAGED_FILE, Sources, flags::NodeOptions},
    doctor::{self, Preflight},
    join::Membership,
};
use starling_base::{memory::patterns, output::complain, text};

/// The `WorkingDirectory` of the package's unit, which systemd gives to the unit's user.
const SERVICE_DIR: &str = "/var/lib/starling";

/// Whether systemd starts the node that has this file.
pub(super) fn is_service(file: &Path) -> bool {
    file == Path::new(PACKAGED_FILE) && Path::new("/run/systemd/system").exists()
}

/// Makes the relative paths of the package's file mean what they mean to the service.
pub(super) fn enter_directory(file: &Path) {
    if is_service(file) {
        // A user who may not enter it cannot read the files there either.
        let _ = std::env::set_current_dir(SERVICE_DIR);
    }
}

/// The hard limit of open files that systemd gives the node with this file. The limit of a shell says nothing about it.
pub(super) fn open_files_max(file: &Path) -> Option<u64> {
    if !is_service(file) {
        return None;
    }
    let shown = Command::new("systemctl")
        .args(["show", "--value", "--property=LimitNOFILE", "starling"])
        .output()
        .ok()?;
    // The value may be `infinity`.
    String::from_utf8_lossy(&shown.stdout).trim().parse().ok()
}

/// The sources of the node that starts with this file, which include `node.env` beside it.
pub(super) fn sources(file: &Path) -> Sources {
    // The service does not get the variables of an operator's shell. A command of the unit itself has the right ones.
    let is_service_user = fs::metadata(SERVICE_DIR).is_ok_and(|dir| dir.uid() == geteuid().as_raw());
    let mut environment = BTreeMap::new();
    if !is_service(file) || is_service_user {
        environment = Sources::default().with_environment().environment;
    }
    environment.extend(variables(&text::read(&file.with_file_name("node.env")).unwrap_or_default()));

    // Some flags have variables of their own, which the parser would take from this process.
    let node = NodeOptions::augment_args(clap::Command::new("starling node").args_override_self(true));
    let mut arguments = vec![OsString::new()];
    for flag in node.get_arguments() {
        let value = flag.get_env().and_then(|name| environment.get(name.to_str()?));
        if let (Some(long), Some(value)) = (flag.get_long(), value) {
            arguments.push(format!("--{long}={value}").into());
        }
    }
    let matches = node.mut_args(|flag| flag.env(None::<&'static str>)).get_matches_from(arguments);
    let options = NodeOptions::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    Sources { file: Some(file.to_owned()), flags: options.keys.flags(), environment, origins: options.origin }
}

/// The `STARLING_*` variables of an `EnvironmentFile`. See systemd.exec(5).
fn variables(text: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for line in text.replace("\\\n", "").lines().map(str::trim) {
        if line.starts_with("STARLING_")
            && let Some((name, value)) = line.split_once('=')
        {
            variables.insert(name.trim().to_owned(), unquoted(value.trim()));
        }
    }
    variables
}

fn unquoted(value: &str) -> String {
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    match within('"') {
        Some(inner) => inner.replace("\\\"", "\"").replace("\\\\", "\\"),
        None => within('\'').unwrap_or(value).to_owned(),
    }
}

/// Makes root do work as the owner of a directory. The node can then read the new files, and could not have misled root by a link.
pub(super) fn as_owner<T>(dir: &Path, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let user = geteuid();
    let Ok(dir) = fs::metadata(dir) else { return work() };
    let owner = Uid::from_raw(dir.uid());
    if !user.is_root() || owner.is_root() {
        return work();
    }

    let group = getegid();
    let groups = getgroups()?;
    setgroups(&groups_of(owner).unwrap_or_default())?;
    setegid(Gid::from_raw(dir.gid()))?;
    seteuid(owner)?;
    let done = work();
    seteuid(user)?;
    setegid(group)?;
    setgroups(&groups)?;
    done
}

fn groups_of(user: Uid) -> Option<Vec<Gid>> {
    let user = User::from_uid(user).ok()??;
    getgrouplist(&CString::new(user.name).ok()?, user.gid).ok()
}

/// Returns what would keep a node with this file from starting or working well, as the machine is or after an enrolment.
pub(super) fn preflight(file: &Path, enrolment: Option<Enrolment<'_>>) -> anyhow::Result<Vec<Finding>> {
    enter_directory(file);
    let sources = sources(file);
    let begun = match enrolment {
        Some(enrolment) => as_owner(enrolment.data, || enrolment.check_files(sources)),
        None if is_service(file) => as_owner(Path::new(SERVICE_DIR), || check_files(&sources)),
        None => check_files(&sources),
    };
    Ok(begun?.finish(open_files_max(file)))
}

/// Prints the warnings of a preflight, and makes an error of its failures.
pub(super) fn ensure_no_failure(findings: Vec<Finding>) -> anyhow::Result<()> {
    doctor::ensure_no_failure(findings, |warning| complain(format_args!("starling: note: {warning}")))
}

/// Prints the notes of the configuration, and begins its preflight.
fn check_files(sources: &Sources) -> anyhow::Result<Preflight> {
    let config = config::load(sources)?;
    for note in &config.notes {
        complain(format_args!("starling: note: {note}"));
    }
    Ok(Preflight::begin(&config))
}

/// What `cluster create` or `join` is about to write.
pub(super) struct Enrolment<'a> {
    pub data: &'a Path,
    /// The member's configuration.
    pub text: &'a str,
    /// What errors call that text.
    pub name: &'a str,
    pub enrol: &'a dyn Fn(&Membership) -> anyhow::Result<()>,
}

impl Enrolment<'_> {
    /// Begins the preflight with a membership in a scratch directory.
    fn check_files(&self, mut sources: Sources) -> anyhow::Result<Preflight> {
        let scratch = ScratchDir::create(self.data)?;
        (self.enrol)(&Membership::of(&scratch.0))?;

        let data = Override { flag: "--data".to_owned(), values: vec![scratch.0.display().to_string()] };
        sources.flags.insert("node.data".to_owned(), data);
        let config = patterns::accepted(|| config::parse(self.name, self.text, &sources))?;
        Ok(Preflight::begin_before_joining(&config, self.data))
    }
}

/// A directory that is removed with this value, because it holds keys.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn create(data: &Path) -> anyhow::Result<Self> {
        let dir = data.join("preflight");
        // A command that was killed may have left it.
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).with_context(|| format!("{} cannot be written", data.display()))?;
        Ok(Self(dir))
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            complain(format_args!("starling: note: {} cannot be removed: {error}", self.0.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_enrolment_that_fails_leaves_no_file() {
        fn enrol(membership: &Membership) -> anyhow::Result<()> {
            membership.next_key("a")?;
            anyhow::bail!("the disk is full")
        }
        let dir = tempfile::tempdir().unwrap();
        let enrolment = Enrolment { data: dir.path(), text: "", name: "", enrol: &enrol };
        let error = preflight(&dir.path().join("node.toml"), Some(enrolment)).unwrap_err();
        assert_eq!(error.to_string(), "the disk is full");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_variable_may_be_quoted_continued_and_repeated() {
        for (text, value) in [
            ("STARLING_A=1\n STARLING_A = 2 \n#STARLING_A=3\nOTHER=4", "2"),
            ("STARLING_A='\"a\"'", "\"a\""),
            (r#"STARLING_A="[\":80\"]""#, r#"[":80"]"#),
            ("STARLING_A=a,\\\nb", "a,b"),
        ] {
            assert_eq!(Vec::from_iter(variables(text).into_values()), [value], "{text}");
        }
    }
}
