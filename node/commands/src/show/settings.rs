//! Formats the settings of the mesh, their changes, and the records that delegate zones.

use serde_json::Value;
use starling_api::{
    dns::{ZoneChange, ZoneStatus, ZonesReport},
    mesh::Missing,
    settings::{Departure, DepartureState, SettingStatus, SettingsChange, SettingsReport},
};

use super::{
    read,
    table::{Left, table},
};

pub(crate) fn list(report: SettingsReport) -> String {
    let rows = report.sections.into_iter().map(|section| {
        let version = section.version.map_or("not set".to_owned(), |number| number.to_string());
        [section.name, version, section.time.unwrap_or_default()]
    });
    table(["SECTION", "VERSION", "CHANGED"].map(Left), rows)
        + "\n"
        + &nodes(&report.departures, &report.missing)
}

/// Prints one section or all. Whatever is not their TOML is a comment.
pub(crate) fn texts(answer: Value) -> String {
    let text = |SettingStatus { name, version, outline, definition, etag, .. }| match (
        version,
        definition.zip(etag),
    ) {
        (None, _) => format!("# {name}: not set\n\n"),
        (Some(number), Some((text, etag))) => {
            // A text that was shown and set again has an earlier heading.
            let heading = format!("# {name}: version ");
            let lines = Vec::from_iter(text.trim_end().lines().skip_while(|line| line.starts_with(&heading)));
            format!("{heading}{number}, etag {etag}\n{}\n\n", lines.join("\n"))
        }
        (Some(number), None) => format!("# {name}: version {number}\n# {}\n\n", outline.join("\n# ")),
    };
    match answer.get("sections") {
        Some(sections) => read(sections, |mut all: Vec<SettingStatus>| {
            all.retain(|section| section.version.is_some());
            // Keys before the first header would join the table of the section above.
            for definition in all.iter_mut().filter_map(|section| section.definition.as_mut()) {
                *definition =
                    definition.parse::<toml::Table>().map_or(definition.clone(), |table| table.to_string());
            }
            all.sort_by_key(|section| section.definition.as_ref().is_some_and(|text| text.starts_with('[')));
            if all.is_empty() {
                "# the mesh has no settings".to_owned()
            } else {
                all.into_iter().map(text).collect()
            }
        }),
        None => read(&answer, text),
    }
}

pub(crate) fn zone_change(ZoneChange { change, zones }: ZoneChange) -> String {
    let text = self::change(change);
    if zones.is_empty() { text } else { text + "\n" + &delegations(zones) }
}

pub(crate) fn change(change: SettingsChange) -> String {
    let mut text = String::new();
    let all = change.nodes.len() + change.missing.len();
    for section in &change.sections {
        let departs = |node: &&String| {
            let mut own =
                change.departures.iter().filter(|one| one.node == **node && one.section == section.name);
            own.any(|one| one.state != DepartureState::Added)
        };
        let following = change.nodes.len() - change.nodes.iter().filter(departs).count();
        let result = match (section.diff.as_deref(), section.version) {
            (Some(""), _) => "would not change".to_owned(),
            (Some(diff), _) => format!("would change\n{}", diff.trim_end()),
            (None, Some(number)) => {
                format!("version {number} is in effect at {following} of {all} nodes")
            }
            (None, None) => "committed".to_owned(),
        };
        text += &format!("{}: {result}\n", section.name);
    }
    text + &nodes(&change.departures, &change.missing)
}

pub(crate) fn zones(ZonesReport { zones, .. }: ZonesReport) -> String {
    if zones.is_empty() {
        "this node serves no zone: `starling dns enable ZONE` adds one".to_owned()
    } else {
        delegations(zones)
    }
}

fn delegations(zones: Vec<ZoneStatus>) -> String {
    let zone = |ZoneStatus { name, delegation, aliases, .. }| {
        let text = format!("; Add these records to the zone above {name}:\n{}\n\n", delegation.join("\n"));
        if aliases.is_empty() {
            text
        } else {
            format!("{text}; Then replace the address records of each host:\n{}\n\n", aliases.join("\n"))
        }
    };
    zones.into_iter().map(zone).collect()
}

fn nodes(departures: &[Departure], missing: &[Missing]) -> String {
    let departures = departures.iter().map(|one| {
        format!("{} at {}: {}\n", one.section, one.node, one.detail.as_ref().unwrap_or(&one.text))
    });
    departures
        .chain(missing.iter().map(|one| format!("{} gave no answer: {}\n", one.node, one.reason)))
        .collect()
}
