//! `.dev.vars` and `.env`, in the dialect of npm's `dotenv` and `dotenv-expand`, with which Wrangler reads them.
//!
//! The crates for such files follow the shell instead, and so differ in quotes, escapes, spaces and comments.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;
use starling_portable::text;
use starling_proto::settings::formats::is_name;

use super::{warn, wrangler::Config};
use crate::functions::read_at_most;

/// The limit of a file, and of all values once they are expanded.
const BYTES_MAX: usize = 1 << 20;
const REFERENCES_MAX: usize = 100;

static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| {
    let name = r"(?:export\s+)?([A-Za-z0-9_.-]+)";
    let quoted = ['\'', '"', '`'].map(|mark| format!(r"\s*{mark}(?:\\{mark}|[^{mark}])*{mark}")).join("|");
    Regex::new(&format!(r"(?m)^\s*{name}(?:\s*=|:\s)({quoted}|[^#\n]*)\s*(?:#.*)?$"))
        .expect("the expression is valid")
});
/// `$NAME`, or `${NAME}` with an optional operator and its operand.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
    let braced = r"\{(?<braced>[^{}]+?)(?::?(?<operator>[-+])(?<operand>[^{}]*))?\}";
    Regex::new(&format!(r"(?:^|[^\\])(?<whole>\$(?:(?<bare>[A-Za-z_][A-Za-z0-9_]*)|{braced}))"))
        .expect("the expression is valid")
});

type Variables = BTreeMap<String, String>;

/// The assignments of some files, of which the last for a name counts.
#[derive(Default)]
struct Assignments {
    values: Variables,
    /// The names by their first assignment. A value can refer only to earlier names.
    order: Vec<String>,
    /// The first line that is neither an assignment nor a comment, with its file.
    skipped: Option<String>,
}

/// The environment that `CLOUDFLARE_ENV` names in the `.env` files of a project.
pub fn chosen_environment(root: &Path) -> Result<Option<String>> {
    const NAME: &str = "CLOUDFLARE_ENV";
    let assignments = Assignments::read(&env_files(root, None))?;
    if !assignments.values.contains_key(NAME) {
        return Ok(None);
    }
    Ok(assignments.expand(process_variables())?.remove(NAME))
}

/// The secrets for `functions dev`: those of one `.dev.vars`, or else of all `.env` files.
pub fn local_secrets(config: &Config) -> Result<Variables> {
    let environment = config.environment.name.as_deref();
    let is_set = |name, value: &str| env::var(name).is_ok_and(|found| found.eq_ignore_ascii_case(value));
    let names =
        environment.map(|name| format!(".dev.vars.{name}")).into_iter().chain([".dev.vars".to_owned()]);
    let dev_vars = names.map(|name| config.root.join(name)).find(|file| file.is_file());
    let files = match &dev_vars {
        Some(file) => vec![file.clone()],
        None if is_set("CLOUDFLARE_LOAD_DEV_VARS_FROM_DOT_ENV", "false") => return Ok(Variables::new()),
        None => env_files(&config.root, environment),
    };
    let assignments = Assignments::read(&files)?;
    if let Some(line) = &assignments.skipped {
        warn(format_args!("{line} is skipped: write NAME=VALUE"));
    }

    let mut secrets = if dev_vars.is_some() {
        assignments.values
    } else if config.secrets.is_some() || is_set("CLOUDFLARE_INCLUDE_PROCESS_ENV", "true") {
        assignments.expand(process_variables())?
    } else {
        assignments.expand(Variables::new())?
    };
    if let Some(declared) = &config.secrets {
        secrets.retain(|name, _| declared.required.contains(name) || config.vars.contains_key(name));
    }
    Ok(secrets)
}

fn env_files(root: &Path, environment: Option<&str>) -> Vec<PathBuf> {
    let stems = [".env".to_owned()].into_iter().chain(environment.map(|name| format!(".env.{name}")));
    stems
        .flat_map(|stem| [root.join(&stem), root.join(stem + ".local")])
        .filter(|file| file.is_file())
        .collect()
}

fn process_variables() -> Variables {
    let texts =
        env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    texts.filter(|(name, value)| is_name(name) && !value.is_empty()).collect()
}

impl Assignments {
    fn read(files: &[PathBuf]) -> Result<Self> {
        let mut all = Self::default();
        for file in files {
            let text = text::lossy(read_at_most(file, BYTES_MAX)?).replace("\r\n", "\n").replace('\r', "\n");
            let rest = ASSIGNMENT.replace_all(&text, |found: &regex::Captures| {
                if all.values.insert(found[1].to_owned(), unquote(found[2].trim())).is_none() {
                    all.order.push(found[1].to_owned());
                }
                // The rest keeps the numbers of its lines.
                String::from_iter(found[0].matches('\n'))
            });
            if let Some(index) =
                rest.lines().map(str::trim).position(|line| !line.is_empty() && !line.starts_with('#'))
            {
                all.skipped.get_or_insert_with(|| format!("{}, line {}", file.display(), index + 1));
            }
        }
        Ok(all)
    }

    /// Adds the values that `known` lacks, with their references resolved.
    fn expand(self, mut known: Variables) -> Result<Variables> {
        let mut bytes = 0;
        for name in self.order {
            if known.contains_key(&name) {
                continue;
            }
            let value =
                resolve(self.values[&name].clone(), &known).with_context(|| format!("{name} in .env"))?;
            bytes += value.len();
            ensure!(bytes <= BYTES_MAX, "the values of .env expand to more than {BYTES_MAX} bytes");
            known.insert(name, value.replace("\\$", "$"));
        }
        Ok(known)
    }
}

fn unquote(value: &str) -> String {
    let inner = ['\'', '"', '`'].into_iter().find_map(|mark| value.strip_prefix(mark)?.strip_suffix(mark));
    let inner = inner.unwrap_or(value);
    if value.starts_with('"') { inner.replace("\\n", "\n").replace("\\r", "\r") } else { inner.to_owned() }
}

/// Replaces one reference after another, so that those in an operand come before the one around them.
fn resolve(mut value: String, known: &Variables) -> Result<String> {
    for _ in 0..=REFERENCES_MAX {
        let Some(found) = REFERENCE.captures(&value) else { return Ok(value) };
        let part = |name| found.name(name).map(|part| part.as_str());
        let referred =
            part("bare").or(part("braced")).and_then(|name| known.get(name)).map_or("", String::as_str);
        let takes_operand =
            if part("operator") == Some("+") { !referred.is_empty() } else { referred.is_empty() };
        let replacement = if takes_operand { part("operand").unwrap_or_default() } else { referred };
        let end = found.get_match().end();
        value = [&value[..end - found["whole"].len()], replacement, &value[end..]].concat();
        // A plain copy of another value keeps the `$` that is escaped there.
        if value == referred {
            return Ok(value);
        }
        ensure!(value.len() <= BYTES_MAX, "it expands to more than {BYTES_MAX} bytes");
    }
    bail!("it has more than {REFERENCES_MAX} references, or they form a loop: write `\\$` for a dollar sign")
}
