//! The firewall's engine beside ModSecurity 3, with the same rules and the same requests.

mod attacks;
pub mod requests;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    io::{BufWriter, Seek, Write},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use requests::{CLIENT, Sample};
use starling_waf::{Options, RuleSet};

pub const DEBIAN_RULES: &str = "/usr/share/modsecurity-crs";

/// The files of Debian's Core Rule Set, or of a release of it.
pub struct Files(Vec<PathBuf>);

/// ModSecurity's answer to one request.
pub struct Judgement {
    pub is_blocked: bool,
    pub rules: BTreeSet<u32>,
    pub cpu: Duration,
}

impl Files {
    pub fn find(directory: &Path) -> Result<Self> {
        let setups = [directory.join("crs-setup.conf"), directory.join("crs-setup.conf.example")];
        let setup = setups.into_iter().find(|setup| setup.exists());
        let rules = fs::read_dir(directory.join("rules")).with_context(|| {
            format!("{} has no rules; try `tests/needs --install modsecurity`", directory.display())
        })?;
        let mut paths = rules.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        paths.sort();
        paths.insert(0, setup.unwrap_or(Path::new(starling_waf::DEBIAN_SETUP).join("crs-setup.conf")));
        Ok(Self(paths))
    }

    pub fn compile(&self) -> Result<RuleSet> {
        let files = self.0.iter().map(|path| Ok((path.to_string_lossy(), fs::read(path)?)));
        Ok(RuleSet::compile(&files.collect::<Result<Vec<_>>>()?)?)
    }

    pub fn judge(&self, samples: &[Sample], paranoia: u8) -> Result<Vec<Judgement>> {
        let text = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
        let mut input = BufWriter::new(tempfile::tempfile()?);
        for sample in samples {
            let head =
                (sample.method, text(sample.target.as_bytes()), &sample.protocol[5..], CLIENT.to_string());
            let fields: Vec<_> =
                sample.fields.iter().map(|(name, value)| (name, text(value.as_bytes()))).collect();
            writeln!(input, "{}", serde_json::to_string(&(head, fields, text(sample.body.as_bytes())))?)?;
        }
        input.rewind()?;
        let output = Command::new("python3")
            .args(["-c", include_str!("judge.py"), &paranoia.to_string()])
            .args(
                self.0
                    .iter()
                    .filter(|path| path.extension().is_some_and(|end| end == "conf") || **path == self.0[0]),
            )
            .stdin(input.into_inner()?)
            .output()
            .context("python3 does not run; try `tests/needs --install modsecurity`")?;
        ensure!(output.status.success(), "ModSecurity failed: {}", String::from_utf8_lossy(&output.stderr));
        let answers = serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(|answer| {
            let (is_blocked, rules, nanos) = answer?;
            Ok(Judgement { is_blocked, rules, cpu: Duration::from_nanos(nanos) })
        });
        let judgements: Vec<_> = answers.collect::<Result<_>>()?;
        ensure!(judgements.len() == samples.len(), "ModSecurity left out requests");
        Ok(judgements)
    }
}

/// Each pair has our figure, then ModSecurity's.
#[derive(Default)]
pub struct Comparison {
    pub requests: usize,
    pub same_verdict: usize,
    pub same_rules: usize,
    pub blocked: [usize; 2],
    pub ordinary: usize,
    pub ordinary_blocked: [usize; 2],
    /// The rules that both matched on one request.
    pub common_rules: BTreeSet<u32>,
    /// For a rule that only one side matched, and that side: how often, and the shortest such request.
    differences: BTreeMap<(u32, &'static str), (usize, String)>,
}

impl Comparison {
    pub fn new(files: &Files, set: &RuleSet, samples: &[Sample], paranoia: u8) -> Result<Self> {
        let mut comparison = Self { requests: samples.len(), ..Self::default() };
        for (sample, mut theirs) in samples.iter().zip(files.judge(samples, paranoia)?) {
            let ours = sample.inspect(set, &Options { paranoia, ..Options::default() }, &|| false);
            let rules: BTreeSet<u32> = ours.matches.iter().map(|found| found.rule).collect();
            // These only compare the score with the threshold.
            theirs.rules.retain(|rule| rule / 1000 != 949);
            comparison.same_verdict += usize::from(ours.is_blocked == theirs.is_blocked);
            comparison.same_rules += usize::from(rules == theirs.rules);
            comparison.ordinary += usize::from(sample.is_ordinary);
            for (side, is_blocked) in [ours.is_blocked, theirs.is_blocked].into_iter().enumerate() {
                comparison.blocked[side] += usize::from(is_blocked);
                comparison.ordinary_blocked[side] += usize::from(is_blocked && sample.is_ordinary);
            }
            comparison.common_rules.extend(rules.intersection(&theirs.rules));
            for rule in rules.symmetric_difference(&theirs.rules) {
                let side = if rules.contains(rule) { "Starling" } else { "ModSecurity" };
                let (count, shortest) = comparison.differences.entry((*rule, side)).or_default();
                let description = sample.to_string();
                if *count == 0 || description.len() < shortest.len() {
                    *shortest = description;
                }
                *count += 1;
            }
        }
        Ok(comparison)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        let Self { requests, same_verdict, same_rules, blocked, ordinary, ordinary_blocked, .. } = self;
        writeln!(
            out,
            "{requests} requests: {same_verdict} with the same verdict, {same_rules} with the same rules"
        )?;
        writeln!(
            out,
            "Starling blocks {}, and {} of {ordinary} ordinary ones",
            blocked[0], ordinary_blocked[0]
        )?;
        writeln!(out, "ModSecurity blocks {}, and {} ordinary ones", blocked[1], ordinary_blocked[1])?;
        writeln!(out, "{} rules matched in both", self.common_rules.len())?;
        self.differences.iter().try_for_each(|((rule, side), (count, shortest))| {
            writeln!(out, "rule {rule} matches {count} times only in {side}, as for {shortest}")
        })
    }
}
