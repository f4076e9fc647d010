//! The table of calculators, and what they share: the choice of inputs, and curves.

use std::{collections::BTreeMap, io, ops::Index};

use serde_json::Value;
use starling_api::plan::{
    questions::Question,
    report::{UsedInput, rounded},
};

use crate::{
    Curve, Input, Observed, Plan, Source, Table, capacity, hit_ratio, latency, multi_cdn, pops, push_or_pull,
};

pub const CALCULATORS: [Calculator; 6] = [
    latency::CALCULATOR,
    hit_ratio::CALCULATOR,
    pops::CALCULATOR,
    push_or_pull::CALCULATOR,
    capacity::CALCULATOR,
    multi_cdn::CALCULATOR,
];

pub(crate) const DAY_S: f64 = 86_400.0;
pub(crate) const MONTH_S: f64 = 30.0 * DAY_S;
const CURVE_STEPS: u8 = 20;

pub struct Calculator {
    pub question: Question,
    pub(crate) compute: fn(&Values, &Observed) -> Result<Plan, PlanError>,
    /// Each curve varies an input, and shows figures of one unit.
    pub(crate) curves: &'static [(&'static str, &'static [&'static str])],
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("{name}: {why}")]
    Input { name: String, why: String },
    #[error("the log has no request of a client")]
    NoRequests,
    #[error("the temporary file of the replay failed: {0}; TMPDIR chooses its directory")]
    Spool(#[from] io::Error),
}

/// The inputs of one calculation. Indexing gives a number, and panics for a name that the calculator has not declared.
#[derive(Clone)]
pub(crate) struct Values(BTreeMap<&'static str, (f64, String)>);

impl Calculator {
    pub fn named(name: &str) -> Option<&'static Self> {
        CALCULATORS.iter().find(|calculator| calculator.question.name == name)
    }

    /// Computes the plan. Stated inputs outrank observed ones.
    pub fn run(&self, stated: &BTreeMap<String, String>, observed: &Observed) -> Result<Plan, PlanError> {
        if let Some(name) =
            stated.keys().find(|name| self.question.inputs.iter().all(|input| input.name != *name))
        {
            let names: Vec<_> = self.question.inputs.iter().map(|input| input.name).collect();
            return Err(PlanError::input(name, format!("the inputs are {}", names.join(", "))));
        }
        let (mut values, mut inputs) = (Values(BTreeMap::new()), Vec::new());
        for input in self.question.inputs {
            let is_valid = |value: &&Value| value.as_f64().is_none_or(|number| input.check(number).is_ok());
            let (value, source) =
                match (stated.get(input.name), observed.inputs.get(input.name).filter(is_valid)) {
                    (Some(text), _) => (input.parse(text), Source::Stated),
                    (None, Some(value)) => (Ok(value.clone()), observed.source),
                    (None, None) => (input.parse(input.default), Source::Default),
                };
            let value = value.map_err(|why| PlanError::input(input.name, why))?;
            let (number, text) = (value.as_f64().unwrap_or(0.0), value.as_str().unwrap_or("").to_owned());
            values.0.insert(input.name, (number, text));
            let Input { name, help, unit, range, .. } = *input;
            inputs.push(UsedInput { name: name.into(), help: help.into(), unit, value, source, range });
        }
        let mut plan = (self.compute)(&values, observed)?;
        // A calculator that draws its own curves has measured them.
        if plan.curves.is_empty() {
            for (input, figures) in self.curves {
                plan.curves.push(self.curve(&values, input, figures)?);
            }
        }
        plan.notes.extend(observed.notes.iter().cloned());
        Ok(Plan { plan: self.question.name.into(), inputs, ..plan })
    }

    fn curve(&self, values: &Values, name: &'static str, figures: &[&str]) -> Result<Curve, PlanError> {
        let input =
            self.question.inputs.iter().find(|input| input.name == name).expect("a curve varies an input");
        let ((from, to), mut values) = (input.range, values.clone());
        let is_logarithmic = from > 0.0 && to / from >= 100.0;
        let (mut columns, mut rows) = (vec![(name, input.unit)], Vec::new());
        // Steps of a round size begin at a multiple of it.
        let size = input.unit.round((to - from) / f64::from(CURVE_STEPS));
        let mut points: Vec<_> = match is_logarithmic {
            true => (0..=CURVE_STEPS)
                .map(|step| {
                    input.unit.round(from * (to / from).powf(f64::from(step) / f64::from(CURVE_STEPS)))
                })
                .collect(),
            false => ((from / size).ceil() as u32..=(to / size) as u32)
                .map(|step| f64::from(step) * size)
                .collect(),
        };
        points.dedup();
        for (step, x) in points.into_iter().enumerate() {
            values.0.insert(name, (x, String::new()));
            let plan = (self.compute)(&values, &Observed::default())?;
            let find = |name: &str| plan.figures.iter().find(|figure| figure.name == name).expect("a figure");
            if step == 0 {
                columns.extend(figures.iter().map(|name| (*name, find(name).unit)));
            }
            rows.push(
                [rounded(x)].into_iter().chain(figures.iter().map(|name| find(name).value.clone())).collect(),
            );
        }
        let title = format!("{} by {name}", figures.join(" and "));
        let table =
            Table::new(&title, "the formulas of these figures, with all other inputs fixed", &columns, rows);
        Ok(Curve { table, is_logarithmic })
    }
}

impl PlanError {
    pub(crate) fn input(name: &str, why: impl Into<String>) -> Self {
        Self::Input { name: name.into(), why: why.into() }
    }
}

impl Values {
    /// A percentage as a share of 1.
    pub fn share(&self, name: &str) -> f64 {
        self[name] / 100.0
    }

    pub fn text(&self, name: &str) -> &str {
        &self.0[name].1
    }
}

impl Index<&str> for Values {
    type Output = f64;

    fn index(&self, name: &str) -> &f64 {
        &self.0[name].0
    }
}
