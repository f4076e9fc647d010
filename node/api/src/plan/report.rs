//! The result of a calculator.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::plan::input::Unit;

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The name of the calculator.
    pub plan: String,
    pub inputs: Vec<UsedInput>,
    pub figures: Vec<Figure>,
    /// What would raise the hit ratio, the greatest gain first.
    pub changes: Vec<Change>,
    pub tables: Vec<Table>,
    pub curves: Vec<Curve>,
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlanInput")]
pub struct UsedInput {
    /// The name of the query parameter, and of the input in formulas.
    pub name: String,
    pub help: String,
    pub unit: Unit,
    /// A number, or a string if the unit is `text`.
    pub value: Value,
    pub source: Source,
    /// The usual values, which a slider spans.
    pub range: (f64, f64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PlanSource")]
pub enum Source {
    #[default]
    Default,
    Stated,
    Log,
    Analytics,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlanFigure")]
pub struct Figure {
    pub name: String,
    pub unit: Unit,
    /// A number, or a string if the unit is `text`.
    pub value: Value,
    /// It names inputs and earlier figures.
    pub formula: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlanChange")]
pub struct Change {
    /// `query`, `cookie`, `set-cookie`, `no-store`, `vary`, `key`, `lifetime`, `expiry` or `size`.
    pub cause: String,
    pub service: Option<String>,
    /// The points that the hit ratio gains by this change alone.
    pub gain_points: f64,
    pub finding: String,
    /// What a log cannot show, and the operator must confirm.
    pub check: String,
    /// Where `paste` belongs: in the `service`, in the file of the `node`, or in the responses of the `origin`.
    pub place: String,
    pub paste: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlanTable")]
pub struct Table {
    pub title: String,
    pub formula: String,
    /// The heading and the unit of each column.
    pub columns: Vec<(String, Unit)>,
    pub rows: Vec<Vec<Value>>,
}

/// A table whose other columns are functions of the first.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlanCurve")]
pub struct Curve {
    #[serde(flatten)]
    pub table: Table,
    /// The first column grows by a factor from row to row.
    pub is_logarithmic: bool,
}

impl Plan {
    /// The value of a figure that is a number.
    pub fn number(&self, name: &str) -> Option<f64> {
        self.figures.iter().find(|figure| figure.name == name)?.value.as_f64()
    }

    /// Adds a figure, and returns its value.
    pub fn add(&mut self, name: &str, unit: Unit, value: f64, formula: &str) -> f64 {
        self.figures.push(Figure { name: name.into(), unit, value: rounded(value), formula: formula.into() });
        value
    }

    pub fn add_text(&mut self, name: &str, text: &str, formula: &str) {
        let (name, formula) = (name.into(), formula.into());
        self.figures.push(Figure { name, unit: Unit::Text, value: text.into(), formula });
    }
}

impl Table {
    pub fn new(title: &str, formula: &str, columns: &[(&str, Unit)], rows: Vec<Vec<Value>>) -> Self {
        let columns = columns.iter().map(|(heading, unit)| ((*heading).to_owned(), *unit)).collect();
        Self { title: title.into(), formula: formula.into(), columns, rows }
    }
}

/// Drops the noise of floating point. What is not finite becomes null.
pub fn rounded(value: f64) -> Value {
    format!("{value:.11e}").parse::<f64>().ok().into()
}
