//! The list of actions of one directive.

use super::{Assignment, Change, Control, Engine, Name, Names, Outcome, Selection, Target, Template, syntax};
use crate::{Severity, body::Format, transformation::Transformation};

#[derive(Default)]
pub struct Actions {
    pub id: Option<u32>,
    pub phase: Option<u8>,
    /// `block` and no action at all leave it to `SecDefaultAction`.
    pub outcome: Option<Outcome>,
    pub blocks: bool,
    pub logs: Option<bool>,
    pub message: String,
    pub severity: Option<Severity>,
    pub tags: Vec<String>,
    pub skip_after: Option<String>,
    pub is_chained: bool,
    pub captures: bool,
    pub is_multi_match: bool,
    pub transformations: Vec<Transformation>,
    pub assignments: Vec<Assignment>,
    pub controls: Vec<Control>,
}

impl Actions {
    pub fn parse(list: &str, names: &mut Names) -> Result<Self, String> {
        let mut actions = Self::default();
        for (name, value) in syntax::actions(list)? {
            actions.add(name, value, names)?;
        }
        Ok(actions)
    }

    fn add(&mut self, name: &str, value: String, names: &mut Names) -> Result<(), String> {
        let unsupported = || {
            format!("the action `{name}{}{value}` is not supported", if value.is_empty() { "" } else { ":" })
        };
        match (name.to_ascii_lowercase().as_str(), value.to_ascii_lowercase().as_str()) {
            ("id", id) => self.id = Some(id.parse().map_err(|_| format!("`{value}` is not an id"))?),
            ("phase", "request") => self.phase = Some(2),
            ("phase", "response") => self.phase = Some(4),
            ("phase", "logging") => self.phase = Some(5),
            ("phase", phase @ ("1" | "2" | "3" | "4" | "5")) => self.phase = phase.parse().ok(),
            ("pass", "") => self.outcome = Some(Outcome::Pass),
            ("deny" | "drop", "") => self.outcome = Some(Outcome::Deny),
            ("allow", "" | "request") => self.outcome = Some(Outcome::Allow),
            ("block", "") => self.blocks = true,
            ("log", "") => self.logs = Some(true),
            ("nolog", "") => self.logs = Some(false),
            ("msg", _) => self.message = without_macros(&value),
            ("severity", severity) => {
                let is_named =
                    |known: &Severity| known.as_str() == severity || severity.parse() == Ok(*known as usize);
                self.severity = Some(Severity::ALL.into_iter().find(is_named).ok_or_else(unsupported)?);
            }
            ("tag", _) => self.tags.push(value),
            ("skipafter", _) => self.skip_after = Some(value),
            ("chain", "") => self.is_chained = true,
            ("capture", "") => self.captures = true,
            ("multimatch", "") => self.is_multi_match = true,
            ("t", "none") => self.transformations.clear(),
            // The Core Rule Set uses these two only for the keys of stored collections, and for sampling.
            ("t", "sha1" | "hexencode") => names.lacks(&format!("t:{value}")),
            ("t", _) => self.transformations.push(Transformation::parse(&value).ok_or_else(unsupported)?),
            ("setvar", _) => self.assignments.extend(assignment(&value, names)?),
            ("ctl", _) => self.controls.extend(control(&value, names)?),
            ("initcol" | "expirevar", _) => names.lacks(name),
            (
                "accuracy" | "auditlog" | "logdata" | "maturity" | "noauditlog" | "rev" | "status" | "ver",
                _,
            ) => {}
            _ => return Err(unsupported()),
        }
        Ok(())
    }
}

/// A message must not carry what the client sent.
fn without_macros(mut message: &str) -> String {
    let mut out = String::new();
    while let Some((before, _, after)) = Template::split(message) {
        (out, message) = (out + before + "...", after);
    }
    (out + message).replace(" (...)", "")
}

fn assignment(text: &str, names: &mut Names) -> Result<Option<Assignment>, String> {
    let (name, value) = text.split_once('=').unwrap_or((text, "1"));
    let (change, name, value) = match (name.strip_prefix('!'), value.split_at_checked(1)) {
        (Some(name), _) => (Change::Remove, name, ""),
        (_, Some(("+", value))) => (Change::Add, name, value),
        (_, Some(("-", value))) => (Change::Subtract, name, value),
        _ => (Change::Set, name, value),
    };
    let (collection, name) =
        name.split_once('.').ok_or_else(|| format!("`setvar:{text}` names no collection"))?;
    if !collection.eq_ignore_ascii_case("tx") {
        names.lacks(&format!("setvar:{collection}"));
        return Ok(None);
    } else if name.eq_ignore_ascii_case("dos_burst_time_slice") {
        return Err("the protection against floods is not supported; use a rate limit".into());
    }
    let name = match Template::split(name) {
        Some(_) => Name::Computed(Template::parse(name, names)?),
        None => Name::Fixed(names.slot(name)),
    };
    Ok(Some(Assignment { name, change, value: Template::parse(value, names)? }))
}

fn control(text: &str, names: &mut Names) -> Result<Option<Control>, String> {
    let unsupported = || format!("`ctl:{text}` is not supported");
    let (name, value) = text.split_once('=').ok_or_else(unsupported)?;
    let mut remove_target = |select: fn(&str) -> Result<Selection, String>| {
        let (rules, target) = value.split_once(';').ok_or_else(unsupported)?;
        Ok::<_, String>(Control::Remove(select(rules)?, Some(Target::parse(target, names)?)))
    };
    Ok(Some(match (name.to_ascii_lowercase().as_str(), value.to_ascii_lowercase().as_str()) {
        ("requestbodyprocessor", _) => {
            let format = Format::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(value));
            Control::Format(format.ok_or_else(unsupported)?)
        }
        ("ruleengine", "on") => Control::Engine(Engine::On),
        ("ruleengine", "detectiononly") => Control::Engine(Engine::DetectionOnly),
        ("ruleengine", "off") => Control::Engine(Engine::Off),
        ("ruleremovebyid", _) => Control::Remove(Selection::ids(value)?, None),
        ("ruleremovebytag", _) => Control::Remove(Selection::tag(value)?, None),
        ("ruleremovetargetbyid", _) => remove_target(Selection::ids)?,
        ("ruleremovetargetbytag", _) => remove_target(Selection::tag)?,
        // There is no audit log, and `REQUEST_BODY` is always set.
        ("auditengine" | "auditlogparts" | "forcerequestbodyvariable", _) => return Ok(None),
        _ => return Err(unsupported()),
    }))
}

impl Selection {
    pub(super) fn ids(text: &str) -> Result<Self, String> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let id = |id: &str| id.parse().map_err(|_| format!("`{text}` is not an id or a range of ids"));
        Ok(Self::Ids(id(first)?..=id(last)?))
    }

    pub(super) fn tag(text: &str) -> Result<Self, String> {
        Ok(Self::Tag(text.to_owned()))
    }
}
