//! Formats plans.

use serde_json::Value;
use starling_api::plan::{
    input::Unit,
    report::{Plan, Source, Table},
};
use starling_portable::text::printable;

use super::table::{Left, aligned, table};

pub fn plan(plan: Plan) -> String {
    let figures =
        plan.figures.iter().map(|one| [one.name.clone(), one.unit.show(&one.value), one.formula.clone()]);
    let mut text = table(["FIGURE", "VALUE", "FORMULA"].map(Left), figures);
    for (change, rank) in plan.changes.iter().zip(1..) {
        let service = change.service.as_ref().map_or_else(String::new, |name| format!(" {name}"));
        let place = match change.place.as_str() {
            "origin" => "Have the origin send".to_owned(),
            "node" => "Set in the node's file".to_owned(),
            _ => format!("Add to the service{}", printable(&service)),
        };
        text +=
            &format!("\n{rank}. +{:.1} points ({}): {}\n", change.gain_points, change.cause, change.finding);
        text += &format!("   Confirm first: {}\n   {place}:\n\n", change.check);
        text.extend(change.paste.lines().map(|line| format!("     {line}\n")));
    }
    let curves = plan.curves.iter().map(|curve| &curve.table);
    text.extend(plan.tables.iter().map(|one| rows(one, 1)));
    // A curve of a formula has more points than a reader needs.
    text.extend(curves.map(|one| rows(one, if one.rows.len() > 12 { 4 } else { 1 })));
    let inputs = plan.inputs.iter().map(|one| {
        let source = match one.source {
            Source::Stated => "stated",
            Source::Log => "log",
            Source::Analytics => "analytics",
            Source::Default => "default",
        };
        [one.name.clone(), source.to_owned(), one.unit.show(&one.value)]
    });
    text += "\n";
    text += &table([Left("INPUT"), Left("SOURCE"), Left("VALUE")], inputs);
    text.extend(plan.notes.iter().map(|note| format!("note: {note}\n")));
    text
}

fn rows(table: &Table, step: usize) -> String {
    let columns: Vec<_> =
        table.columns.iter().map(|(name, unit)| (name.to_uppercase(), *unit != Unit::Text)).collect();
    let cells = |row: &Vec<Value>| {
        row.iter().zip(&table.columns).map(|(value, (_, unit))| unit.show(value)).collect()
    };
    let rows: Vec<Vec<_>> = table.rows.iter().step_by(step).map(cells).collect();
    format!("\n{} ({})\n{}", table.title, table.formula, aligned(&columns, &rows))
}
