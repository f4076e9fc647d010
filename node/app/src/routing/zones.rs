//! Which names the DNS server can share with other CDNs.

use std::sync::Arc;

use parking_lot::Mutex;
use starling_anycast::dns::{Settings, ZoneSettings};

/// The zones that this node serves now; a cheap handle.
#[derive(Clone, Default)]
pub struct Zones(Arc<Mutex<Vec<ZoneSettings>>>);

impl Zones {
    pub(super) fn set(&self, settings: &Settings) {
        self.0.lock().clone_from(&settings.zones);
    }

    pub(crate) fn all(&self) -> Vec<ZoneSettings> {
        self.0.lock().clone()
    }

    /// Whether this node serves DNS, but never chooses a CDN for the name, which is in lower case without the last dot.
    pub fn cannot_steer(&self, name: &str) -> bool {
        let zones = self.0.lock();
        let closest = suffixes(name).find_map(|above| zones.iter().find(|zone| plain(&zone.name) == above));
        !zones.is_empty() && !closest.is_some_and(|zone| steers(zone, name))
    }
}

/// Whether the name is below the apex and leads to the PoPs, itself or by a wildcard (RFC 4592 section 3.3.1).
fn steers(zone: &ZoneSettings, name: &str) -> bool {
    let apex = plain(&zone.name);
    let full = |text: &String| match text.as_str() {
        "@" => apex.clone(),
        text if text.ends_with('.') => plain(text),
        text => format!("{}.{apex}", plain(text)),
    };
    let services: Vec<_> = zone.names.iter().map(full).collect();
    let records = zone.records.iter().map(|record| full(&record.name));
    let others: Vec<_> = records.chain(zone.nameservers.iter().map(|server| plain(&server.name))).collect();
    let exists =
        |name: &&str| services.iter().chain(&others).any(|known| suffixes(known).any(|above| above == *name));
    match suffixes(name).find(exists) {
        Some(found) if found == name => name != apex && services.iter().any(|service| service == name),
        Some(encloser) => services.contains(&format!("*.{encloser}")),
        None => false,
    }
}

/// The name, and each name above it.
fn suffixes(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1))
}

fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use starling_anycast::dns::RecordSettings;

    #[test]
    fn only_names_that_lead_to_the_pops_below_an_apex_are_steered() {
        let zones = Zones::default();
        assert!(!zones.cannot_steer("www.cdn.test"));
        let zone = ZoneSettings {
            name: "CDN.test.".to_owned(),
            names: ["@", "www", "*.b"].map(str::to_owned).into(),
            records: vec![RecordSettings { name: "text.b".to_owned(), ..RecordSettings::default() }],
            ..ZoneSettings::default()
        };
        zones.set(&Settings { zones: vec![zone], ..Settings::default() });
        for name in ["www.cdn.test", "a.b.cdn.test", "a.a.b.cdn.test"] {
            assert!(!zones.cannot_steer(name), "{name}");
        }
        for name in
            ["cdn.test", "a.cdn.test", "b.cdn.test", "text.b.cdn.test", "a.www.cdn.test", "www.other.test"]
        {
            assert!(zones.cannot_steer(name), "{name}");
        }
    }
}
