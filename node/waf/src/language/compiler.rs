//! Turns the directives of all files into a rule set.

use std::{
    collections::{HashMap, HashSet},
    ops::RangeInclusive,
};

use super::{
    Condition, Key, Names, Operator, Outcome, Piece, Rule, Selection, Target,
    actions::Actions,
    operator::Context,
    syntax::{directives, words},
};
use crate::{
    CompileError, RuleSet,
    files::{self, File},
    prefilter,
};

const RECOMMENDED: File = ("(built in)", include_bytes!("../recommended.conf"));
const APPLICATIONS: File = ("(built in)", include_bytes!("../applications.conf"));
/// Some rules of the Core Rule Set need what the engine lacks, for features that are off unless the setup turns them
/// on. Those rules never match. Any other rule with such a need is refused.
const CORE_IDS: RangeInclusive<u32> = 900_000..=999_999;
const CHAIN_MAX: usize = 12;

/// A file and a line.
type Location<'a> = (&'a str, usize);

pub fn compile(files: &[File]) -> Result<RuleSet, CompileError> {
    let mut compiler = Compiler {
        files,
        names: Names::new(),
        prefilter: prefilter::Builder::default(),
        drafts: Vec::new(),
        ids: HashSet::new(),
        premature: Vec::new(),
        markers: Vec::new(),
        defaults: [(Outcome::Pass, true); 6],
        version: None,
        knows_http3: false,
    };
    let mut last = (RECOMMENDED.0, 1);
    for (path, bytes) in [RECOMMENDED, APPLICATIONS].into_iter().chain(files::in_order(files)) {
        let mut directives = directives(bytes).into_iter();
        while let Some((line, directive)) = directives.next() {
            last = (path, line);
            compiler.directive(last, &directive, &mut directives)?;
        }
    }
    compiler.finish(last)
}

struct Compiler<'a> {
    files: &'a [File<'a>],
    names: Names,
    prefilter: prefilter::Builder,
    /// The rules for requests.
    drafts: Vec<Draft<'a>>,
    ids: HashSet<u32>,
    /// The ids that a directive has selected before any of them was defined.
    premature: Vec<RangeInclusive<u32>>,
    /// Each with the number of drafts before it.
    markers: Vec<(String, usize)>,
    /// For each phase, what `block` does, and whether matches are logged.
    defaults: [(Outcome, bool); 6],
    version: Option<String>,
    knows_http3: bool,
}

struct Draft<'a> {
    rule: Rule,
    location: Location<'a>,
    tags: Vec<String>,
    /// With the number of markers before the rule.
    skip_after: Option<(String, usize)>,
    is_removed: bool,
}

/// One directive of a chain, whose operator is not compiled yet.
struct Step<'a> {
    location: Location<'a>,
    targets: (Vec<Target>, Vec<Target>),
    operator: String,
    actions: Actions,
    /// Whether the targets or the operator read a captured group, and whether the actions do.
    reads_group: (bool, bool),
}

fn at((file, line): Location) -> impl Fn(String) -> CompileError {
    move |reason| CompileError { file: file.to_owned(), line, reason }
}

impl<'a> Compiler<'a> {
    fn directive(
        &mut self,
        location: Location<'a>,
        directive: &str,
        following: &mut impl Iterator<Item = (usize, String)>,
    ) -> Result<(), CompileError> {
        self.names.unavailable = None;
        let Some(first) = self.step(location, directive).map_err(at(location))? else {
            return self.setting(directive).map_err(at(location));
        };
        let mut chain = vec![first];
        while chain.last().is_some_and(|last| last.actions.is_chained) {
            let unfinished =
                || at(location)(format!("`chain` needs a following SecRule, and at most {CHAIN_MAX}"));
            let (line, directive) =
                following.next().filter(|_| chain.len() <= CHAIN_MAX).ok_or_else(unfinished)?;
            let location = (location.0, line);
            let step = self
                .step(location, &directive)
                .map_err(at(location))?
                .filter(|step| step.actions.id.is_none());
            chain.push(step.ok_or_else(unfinished)?);
        }
        self.rule(chain)
    }

    fn step(&mut self, location: Location<'a>, directive: &str) -> Result<Option<Step<'a>>, String> {
        let words = words(directive)?;
        let Some((name, arguments)) = words.split_first() else { return Ok(None) };
        let (targets, operator, actions) = match (name.to_ascii_lowercase().as_str(), arguments) {
            ("secaction", [actions]) => ("", "@unconditionalMatch", *actions),
            ("secrule", [targets, operator]) => (*targets, *operator, ""),
            ("secrule", [targets, operator, actions]) => (*targets, *operator, *actions),
            _ => return Ok(None),
        };
        self.knows_http3 |= actions.contains("allowed_http_versions=") && actions.contains("HTTP/3");
        self.names.reads_group = false;
        let targets = Target::parse_list(targets, &mut self.names)?;
        if targets.0.is_empty() && arguments.len() > 1 {
            return Err("the rule has no variable".into());
        }
        super::Template::parse(operator, &mut self.names)?;
        let reads_group = std::mem::take(&mut self.names.reads_group);
        let actions = Actions::parse(actions, &mut self.names)?;
        let reads_group = (reads_group, self.names.reads_group);
        Ok(Some(Step { location, targets, operator: operator.to_owned(), actions, reads_group }))
    }

    fn rule(&mut self, mut chain: Vec<Step<'a>>) -> Result<(), CompileError> {
        let (location, head) = (chain[0].location, &mut chain[0].actions);
        let id = head.id.ok_or_else(|| at(location)("the rule has no id".into()))?;
        if !self.ids.insert(id) {
            return Err(at(location)(format!("another rule has the id {id}")));
        }
        if self.premature.iter().any(|ids| ids.contains(&id)) {
            let reason = format!(
                "an earlier directive changes the rule {id}: move that to a file named `*-after.conf`"
            );
            return Err(at(location)(reason));
        }
        let phase = head.phase.unwrap_or(2);
        let (default_outcome, logs) = self.defaults[usize::from(phase)];
        let outcome = head.outcome.filter(|_| !head.blocks).unwrap_or(default_outcome);
        let rule = Rule {
            id,
            is_after_body: phase == 2,
            conditions: Vec::new(),
            outcome,
            skip_to: None,
            is_reported: outcome == Outcome::Deny || (head.logs.unwrap_or(logs) && !head.message.is_empty()),
            message: std::mem::take(&mut head.message),
            severity: head.severity,
        };
        let skip_after = head.skip_after.take().map(|marker| (marker, self.markers.len()));
        let mut draft =
            Draft { rule, location, tags: std::mem::take(&mut head.tags), skip_after, is_removed: false };
        let mut has_groups = false;
        for index in 0..chain.len() {
            let (step, later) = chain[index..].split_first_mut().expect("the index is in the chain");
            let is_read = step.reads_group.1 || later.iter().any(|step| step.reads_group != (false, false));
            let captures = step.actions.captures && is_read;
            if !has_groups && (step.reads_group.0 || (step.reads_group.1 && !captures)) {
                return Err(at(step.location)("TX:0 to TX:9 need a `capture` in the same rule".into()));
            }
            has_groups |= captures;
            let condition = self.condition(step, captures, phase <= 2).map_err(at(step.location))?;
            draft.rule.is_reported &= !reads_threshold(&condition);
            draft.rule.conditions.push(condition);
        }
        match &self.names.unavailable {
            _ if phase > 2 => {}
            Some(what) if !CORE_IDS.contains(&id) => {
                return Err(at(location)(format!("`{what}` is not supported")));
            }
            _ => self.drafts.push(draft),
        }
        Ok(())
    }

    fn condition(&mut self, step: &mut Step, captures: bool, runs: bool) -> Result<Condition, String> {
        let (files, file) = (self.files, step.location.0);
        let context = Context {
            names: &mut self.names,
            prefilter: runs.then_some(&mut self.prefilter),
            captures,
            data: &|name| files::data(files, file, name),
        };
        let negated = step.operator.strip_prefix('!');
        let operator = Operator::parse(negated.unwrap_or(&step.operator), context)?;
        let (actions, (targets, exceptions)) =
            (std::mem::take(&mut step.actions), std::mem::take(&mut step.targets));
        Ok(Condition {
            targets,
            exceptions,
            transformation_bits: actions.transformations.iter().fold(0, |bits, next| bits | next.bit()),
            transformations: actions.transformations,
            is_multi_match: actions.is_multi_match,
            operator,
            is_negated: negated.is_some(),
            captures,
            assignments: actions.assignments,
            controls: actions.controls,
        })
    }

    fn setting(&mut self, directive: &str) -> Result<(), String> {
        let words = words(directive)?;
        let Some((name, arguments)) = words.split_first() else { return Ok(()) };
        match (name.to_ascii_lowercase().as_str(), arguments) {
            ("secmarker", [marker]) => {
                self.markers.push((marker.trim_matches('\'').to_owned(), self.drafts.len()))
            }
            ("seccomponentsignature", [version]) => {
                _ = self.version.get_or_insert_with(|| (*version).to_owned())
            }
            ("seccollectiontimeout", [_]) => {}
            ("secdefaultaction", [actions]) => {
                let actions = Actions::parse(actions, &mut self.names)?;
                if !(actions.transformations.is_empty()
                    && actions.assignments.is_empty()
                    && actions.controls.is_empty())
                {
                    return Err("SecDefaultAction cannot have `t`, `setvar` or `ctl`".into());
                }
                let defaults = (actions.outcome.unwrap_or_default(), actions.logs.unwrap_or(true));
                self.defaults[usize::from(actions.phase.unwrap_or(2))] = defaults;
            }
            ("secruleremovebyid", [_, ..]) => {
                for ids in arguments.iter().flat_map(|list| list.split_whitespace()) {
                    self.update(&Selection::ids(ids)?, None)?;
                }
            }
            ("secruleremovebytag", [tag]) => self.update(&Selection::tag(tag)?, None)?,
            ("secruleupdatetargetbyid", [ids, targets]) => {
                self.update(&Selection::ids(ids)?, Some(targets))?
            }
            ("secruleupdatetargetbytag", [tag, targets]) => {
                self.update(&Selection::tag(tag)?, Some(targets))?
            }
            _ => return Err(format!("`{name}` with {} arguments is not supported", arguments.len())),
        }
        self.names.unavailable.take().map_or(Ok(()), |what| Err(format!("`{what}` is not supported")))
    }

    /// Adds targets to the earlier rules that are selected, or else removes those rules.
    fn update(&mut self, selection: &Selection, targets: Option<&str>) -> Result<(), String> {
        if let Selection::Ids(ids) = selection
            && !self.ids.iter().any(|id| ids.contains(id))
        {
            self.premature.push(ids.clone());
        }
        let selected = self.drafts.iter_mut().filter(|draft| match selection {
            Selection::Ids(ids) => ids.contains(&draft.rule.id),
            Selection::Tag(tag) => draft.tags.contains(tag),
        });
        for draft in selected {
            if let Some(targets) = targets {
                let (targets, exceptions) = Target::parse_list(targets, &mut self.names)?;
                draft.rule.conditions[0].targets.extend(targets);
                draft.rule.conditions[0].exceptions.extend(exceptions);
            } else {
                draft.is_removed = true;
            }
        }
        Ok(())
    }

    fn finish(self, last: Location) -> Result<RuleSet, CompileError> {
        let mut drafts: Vec<_> =
            self.drafts.into_iter().enumerate().filter(|(_, draft)| !draft.is_removed).collect();
        drafts.sort_by_key(|(_, draft)| draft.rule.is_after_body);
        let order: Vec<_> =
            drafts.iter().map(|(position, draft)| (draft.rule.is_after_body, *position)).collect();
        let (mut rules, mut ids, mut tags) = (Vec::new(), Vec::new(), HashMap::<_, Vec<_>>::new());
        for (index, (_, mut draft)) in drafts.into_iter().enumerate() {
            if let Some((name, before)) = draft.skip_after {
                let marker = self.markers[before..].iter().find(|(marker, _)| *marker == name);
                let (_, position) =
                    marker.ok_or_else(|| at(draft.location)(format!("no marker `{name}` follows")))?;
                draft.rule.skip_to =
                    Some(order.partition_point(|key| *key < (draft.rule.is_after_body, *position)));
            }
            draft.tags.into_iter().for_each(|tag| tags.entry(tag).or_default().push(index));
            ids.push((draft.rule.id, index));
            rules.push(draft.rule);
        }
        ids.sort_unstable();
        let prefilter = self.prefilter.build().map_err(at(last))?;
        Ok(RuleSet {
            rules,
            ids,
            tags,
            names: self.names,
            prefilter,
            version: self.version,
            knows_http3: self.knows_http3,
        })
    }
}

fn reads_threshold(condition: &Condition) -> bool {
    let mut pieces = condition.operator.operand().into_iter().flat_map(|operand| &operand.0);
    pieces.any(|piece| matches!(piece, Piece::Macro(Target { key: Key::Slot(Names::THRESHOLD), .. })))
}
