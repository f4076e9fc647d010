//! The fields of `/v1/routes` under their released names. They are served beside the current ones, and not documented.

use serde_json::Value;

/// The current spelling and the released one.
type Names = [&'static str; 2];

/// A list of the report, a field of its items, and the values of that field that were renamed.
const FIELDS: [(&str, Names, &[Names]); 3] = [
    ("pops", ["health", "fitness"], &[["healthy", "well"], ["degraded", "ailing"], ["unhealthy", "failed"]]),
    ("pops", ["failover_pops", "takers"], &[]),
    ("routers", ["advertised", "told"], &[]),
];

/// Adds the spelling that a routes report lacks. That is the current one if the report comes from an older node.
pub fn add_route_aliases(report: &mut Value) {
    for (list, names, values) in FIELDS {
        let items = report.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for item in items.filter_map(Value::as_object_mut) {
            for (from, to) in [(0, 1), (1, 0)] {
                let Some(value) = item.get(names[from]) else { continue };
                let renamed = values.iter().find(|pair| value == pair[from]);
                let value = renamed.map_or_else(|| value.clone(), |pair| pair[to].into());
                item.entry(names[to]).or_insert(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use starling_proto::traffic::Fitness::{Degraded, Draining, Failed, Healthy};

    use super::*;

    #[test]
    fn each_health_is_translated_in_both_directions() {
        for (health, released) in
            [(Healthy, "well"), (Draining, "draining"), (Degraded, "ailing"), (Failed, "failed")]
        {
            let mut report =
                json!({ "pops": [{ "health": health }, { "fitness": released }], "routers": null });
            add_route_aliases(&mut report);
            let both = json!({ "health": health, "fitness": released });
            assert_eq!(report, json!({ "pops": [both, both], "routers": null }));
        }
    }
}
