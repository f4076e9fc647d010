//! SecLang: from the text of files to rules.

mod actions;
mod compiler;
mod operator;
mod syntax;
mod variable;

use std::ops::RangeInclusive;

pub use compiler::compile;
pub use operator::{Operator, leading_number};
pub use variable::{Key, Names, Piece, Slot, Target, Template, Variable};

use crate::{Severity, body::Format, transformation::Transformation};

/// A `SecRule` with those that are chained to it, or a `SecAction`.
pub struct Rule {
    pub id: u32,
    pub is_after_body: bool,
    /// The rule matches if they all do.
    pub conditions: Vec<Condition>,
    pub outcome: Outcome,
    /// The index of the rule at which `skipAfter` continues.
    pub skip_to: Option<usize>,
    pub is_reported: bool,
    pub message: String,
    pub severity: Option<Severity>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Outcome {
    #[default]
    Pass,
    Deny,
    Allow,
}

pub struct Condition {
    /// A `SecAction` has none, and matches once.
    pub targets: Vec<Target>,
    /// The targets that begin with `!`.
    pub exceptions: Vec<Target>,
    pub transformations: Vec<Transformation>,
    /// The union of their bits.
    pub transformation_bits: u32,
    /// Whether the operator also runs before each transformation.
    pub is_multi_match: bool,
    pub operator: Operator,
    pub is_negated: bool,
    /// Whether a match sets `TX:0` to `TX:9`. It does only if a rule reads them.
    pub captures: bool,
    /// These run for each value that matches, even if a later condition fails.
    pub assignments: Vec<Assignment>,
    /// These run once the whole rule has matched.
    pub controls: Vec<Control>,
}

/// A `setvar`.
pub struct Assignment {
    pub name: Name,
    pub change: Change,
    pub value: Template,
}

pub enum Name {
    Fixed(Slot),
    Computed(Template),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Set,
    Add,
    Subtract,
    Remove,
}

/// A `ctl`.
pub enum Control {
    Format(Format),
    Engine(Engine),
    /// Removes rules, or one of their targets.
    Remove(Selection, Option<Target>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    On,
    DetectionOnly,
    Off,
}

pub enum Selection {
    Ids(RangeInclusive<u32>),
    Tag(String),
}
