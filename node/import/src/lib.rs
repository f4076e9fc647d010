#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod cloudflare;
pub mod lists;
pub mod nginx;

use starling_service::settings::ServiceSettings;

/// Reads a draft of a configuration as a node would, and returns its services. An error names the draft by `source`.
pub type CheckDraft = fn(source: &str, text: &str) -> anyhow::Result<Vec<ServiceSettings>>;

/// Reads the text of one service as `starling apply` and the mesh would, which take less than a node's file may hold.
pub type CheckDefinition = fn(name: &str, text: &str) -> anyhow::Result<()>;

/// Says whether a mesh without other redirects has room for these.
pub type CheckRedirects = fn(lists: &[lists::List]) -> Result<(), String>;

/// The node's own readers, with which an import checks what it writes.
#[derive(Clone, Copy)]
pub struct Checks {
    pub draft: CheckDraft,
    pub definition: CheckDefinition,
    pub redirects: CheckRedirects,
}

impl Checks {
    /// Says why a valid service cannot be set at run time, and what to do then.
    fn refusal(self, name: &str, text: &str, lists: &lists::RedirectLists) -> Option<String> {
        let error =
            (self.definition)(name, text).err().map(|error| error.to_string()).or(lists.refusal.clone())?;
        let cause = error.lines().next().unwrap_or_default();
        Some(format!(
            "`starling apply` refuses it ({cause}): put the output into the file of each node instead"
        ))
    }
}
