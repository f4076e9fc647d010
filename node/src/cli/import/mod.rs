//! `starling import nginx`: translates the servers of an nginx configuration into services with rules.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `syntax` | directives, with their includes |
//! | `values` | variables, conditions and patterns as expressions |
//! | `servers` | which server answers for which host, and the order of its locations |
//! | `script` | `set`, `if`, `rewrite` and `return` |
//! | `access`, `content` | who may reach a location, and where its responses come from |
//! | `report` | what became of each directive |

mod access;
pub(super) mod cloudflare;
mod content;
mod report;
mod script;
mod servers;
mod syntax;
mod values;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Subcommand;

use self::{report::Report, syntax::Directive, values::Scope};
use crate::{
    config,
    output::{complain, print_line},
};

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Print the services for an nginx configuration, and report each line on standard error
    #[command(
        after_help = "A line is translated, unnecessary or unsupported. If a line that restricts access is unsupported, the command\nprints no service and exits with 1.\n\nExample:\n  starling import nginx /etc/nginx/nginx.conf > services.toml"
    )]
    Nginx {
        /// A whole configuration, or the servers of one site
        file: PathBuf,
    },
}

/// What the translation of all blocks shares.
struct Importer<'a> {
    /// The directives of the `http` block.
    http: Vec<&'a Directive>,
    report: Report,
}

/// A block, and the requests that reach it.
#[derive(Clone)]
struct Place<'a> {
    /// The enclosing blocks, the outermost first.
    levels: Vec<Vec<&'a Directive>>,
    /// All of these hold.
    conditions: Vec<String>,
    scope: Scope,
    /// The directive that opens the block.
    opener: &'a Directive,
    /// The text that the location's path begins with, unless it is a pattern.
    prefix: Option<&'a str>,
}

/// A rule, as TOML.
#[derive(Default)]
struct Rule {
    comment: String,
    conditions: Vec<String>,
    keys: Vec<(&'static str, String)>,
    /// The keys of its origins.
    pool: Vec<(&'static str, String)>,
}

/// The rules of one server.
#[derive(Default)]
struct Rules {
    /// These run before a location is chosen.
    early: Vec<Rule>,
    late: Vec<Rule>,
    /// A location serves files.
    has_files: bool,
}

pub(super) fn run(ImportCommand::Nginx { file }: &ImportCommand) -> Result<()> {
    let top = syntax::read(file)?;
    let within =
        |directive| if Directive::is(directive, "http") { directive.children() } else { vec![directive] };
    let mut importer = Importer { http: top.iter().flat_map(within).collect(), report: Report::default() };
    let services = importer.services();
    let (lines, failures) = importer.report.lines(&top);
    lines.iter().for_each(complain);
    ensure!(
        failures == 0,
        "nothing is printed, because {failures} of these lines may restrict access and cannot be translated"
    );
    ensure!(!services.is_empty(), "{} has no `server` block that can be translated", file.display());
    let text = services.join("\n");
    // The operator gets the draft either way, and can repair it.
    print_line(text.trim_end());
    config::parse_draft("the result", &text)?;
    Ok(())
}

impl<'a> Place<'a> {
    /// The directives of this name in the innermost block that has any of `family`. nginx inherits no others.
    fn inherited(&self, family: &[&str]) -> Vec<&'a Directive> {
        let of = |level: &Vec<&'a Directive>| {
            level.iter().copied().filter(|one| family.contains(&&*one.name)).collect::<Vec<_>>()
        };
        self.levels.iter().rev().map(of).find(|found| !found.is_empty()).unwrap_or_default()
    }

    fn setting(&self, name: &str) -> Option<&'a Directive> {
        self.inherited(&[name]).pop()
    }

    fn inside(&self, opener: &'a Directive, condition: impl IntoIterator<Item = String>) -> Self {
        let mut inner = self.and(condition);
        inner.levels.push(opener.children());
        Self { opener, ..inner }
    }

    fn and(&self, condition: impl IntoIterator<Item = String>) -> Self {
        Self { conditions: self.conditions.iter().cloned().chain(condition).collect(), ..self.clone() }
    }

    fn rule(&self, keys: impl IntoIterator<Item = (&'static str, String)>) -> Rule {
        let comment = format!("line {}: {}", self.opener.line, self.opener);
        Rule {
            comment,
            conditions: self.conditions.clone(),
            keys: keys.into_iter().collect(),
            pool: Vec::new(),
        }
    }

    /// nginx applies no other location to the result of such a rewrite, nor to the path before it.
    fn rewriting(&self, target: Option<String>) -> Rule {
        self.rule(
            target
                .into_iter()
                .flat_map(|target| [("rewrite", string(&target)), ("every_name", "false".to_owned())]),
        )
    }
}

/// Text as a TOML string.
fn string(text: &str) -> String {
    toml::Value::from(text).to_string()
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    format!("[{}]", items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", "))
}

fn all_of(conditions: &[String]) -> String {
    if conditions.is_empty() { "true".to_owned() } else { conditions.join(" and ") }
}
