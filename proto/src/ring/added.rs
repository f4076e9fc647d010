//! The shields that a region has beside its voters. They are learners of its group, and their number follows the load.
//!
//! The region's leader names them in a record of the kind [`SHIELDS`], as words `ID:WEIGHT`.

use crate::{
    members::Load,
    purge::{Catalog, Region, Shield, kinds::SHIELDS},
};

/// The shields are busy above this mean share of their CPUs.
const BUSY_PERMILLE: u64 = 600;
/// One shield goes if the others would stay below this share.
const CALM_PERMILLE: u64 = 300;
/// A new shield fills from the origin, so a short peak adds none.
const BUSY_MS_MIN: u64 = 30_000;
const CALM_MS_MIN: u64 = 30 * 60_000;

pub fn added_shields<'a>(catalog: &'a Catalog, region: &Region) -> impl Iterator<Item = Shield> + use<'a> {
    let words = catalog.value(SHIELDS.name, region.as_str()).unwrap_or_default().split(' ');
    words.filter_map(|word| {
        let (node, weight) = word.split_once(':')?;
        Some(Shield { node: node.parse().ok()?, weight: weight.parse().ok()? })
    })
}

/// The value of the record that names these shields.
pub fn record_of_shields(shields: &[Shield]) -> Option<String> {
    let words = Vec::from_iter(shields.iter().map(|Shield { node, weight }| format!("{node}:{weight}")));
    (!words.is_empty()).then(|| words.join(" "))
}

/// Decides how many shields a region adds to its voters.
#[derive(Clone, Debug, Default)]
pub struct ShieldDemand {
    busy_since_ms: Option<u64>,
    calm_since_ms: Option<u64>,
}

impl ShieldDemand {
    /// The number that should follow `added`, given the loads of all shields that have answered.
    pub fn next(&mut self, added: usize, loads: &[Load], now_ms: u64) -> usize {
        let (count, cpu) =
            (loads.len() as u64, loads.iter().map(|load| u64::from(load.cpu_permille)).sum::<u64>());
        // More shields would not relieve nodes that work only for their own clients.
        let is_busy = cpu > BUSY_PERMILLE * count && loads.iter().any(|load| load.peer_in_flight > 0);
        let is_calm = cpu < CALM_PERMILLE * count.saturating_sub(1);
        let has_lasted = |since_ms: &mut Option<u64>, holds: bool, ms_min: u64| {
            *since_ms = holds.then(|| since_ms.unwrap_or(now_ms));
            since_ms.take_if(|since_ms| now_ms - *since_ms >= ms_min).is_some()
        };
        let grows = has_lasted(&mut self.busy_since_ms, is_busy, BUSY_MS_MIN);
        let shrinks = has_lasted(&mut self.calm_since_ms, is_calm, CALM_MS_MIN);
        if grows { added + loads.len().div_ceil(4) } else { added.saturating_sub(shrinks.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        NodeId,
        purge::{Change, Entry, Hlc, Record},
    };

    /// The numbers of added shields over time, each once, while five voters and those share this much CPU.
    fn course(mut added: usize, cpu_permille: u16, peer_in_flight: u32, minutes: u64) -> Vec<usize> {
        let mut demand = ShieldDemand::default();
        let mut course = Vec::from_iter((0..minutes * 6).map(|look| {
            let load =
                Load { cpu_permille: cpu_permille / (5 + added as u16), peer_in_flight, ..Load::default() };
            added = demand.next(added, &vec![load; 5 + added], look * 10_000);
            added
        }));
        course.dedup();
        course
    }

    #[test]
    fn shields_grow_until_they_have_room_and_shrink_slowly() {
        assert_eq!(course(0, 5_000, 9, 600), [0, 2, 4]);
        assert_eq!(course(4, 2_000, 9, 600), [4, 3, 2]);
        assert_eq!(course(4, 0, 0, 29), [4]);
        assert_eq!(course(0, 5_000, 0, 600), [0], "they work only for their clients");
    }

    #[test]
    fn the_record_keeps_its_format() {
        let shield = Shield { node: NodeId::from_bytes([7; 32]), weight: 250 };
        let value = record_of_shields(&[shield]);
        assert_eq!(value, Some(format!("{}:250", shield.node)));
        let mut catalog = Catalog::default();
        let record = Record { kind: "shields".to_owned(), key: "eu".to_owned(), at: Hlc::default(), value };
        let (region, change) = (Region::new("eu"), Change::Record(record, None));
        catalog.apply(&Entry { region, version: Default::default(), at_ms: 0, key: 0, change });
        assert!(added_shields(&catalog, &Region::new("eu")).eq([shield]));
    }
}
