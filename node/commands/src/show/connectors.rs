//! Formats connectors.

use starling_api::connectors::ConnectorList;

use super::table::{Left, table};

/// A row for each running process, or for a connector that has none.
pub(crate) fn connectors(list: ConnectorList) -> String {
    let mut rows = Vec::new();
    let mut notes = Vec::new();
    for connector in list.connectors {
        let row = |from, to, nodes| {
            [connector.name.clone(), connector.services.join(","), connector.state.clone(), from, to, nodes]
        };
        if connector.instances.is_empty() {
            rows.push(row(String::new(), String::new(), String::new()));
        }
        rows.extend(
            connector.instances.into_iter().map(|one| row(one.address, one.to, one.nodes.len().to_string())),
        );
        notes.extend(connector.cause.map(|cause| format!("\n{}: {cause}", connector.name)));
    }
    notes.extend(list.missing.iter().map(|one| format!("\n{} has not answered: {}", one.node, one.reason)));
    table(["NAME", "SERVICES", "STATE", "FROM", "TO", "NODES"].map(Left), rows) + &notes.concat()
}
