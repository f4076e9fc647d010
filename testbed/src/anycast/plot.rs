//! Load per PoP over time.

use std::collections::BTreeMap;

use super::failover::Sample;
use crate::picture::{Drawn, LEFT, Picture, ROW, WIDE};

/// The time that one point of a curve covers.
const BIN_US: u64 = 1_000_000;
/// Load above this multiple of the capacity is clipped.
const SHARE_MAX: f64 = 3.5;
const HIGH: f64 = 260.0;
const CLASSES: [&str; 4] = ["one", "two", "three", "four"];
/// Changes of routes that are drawn.
const CHANGES_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub at_us: u64,
    pub pop: String,
    pub what: String,
}

pub struct Loads {
    from_us: u64,
    over_us: u64,
    capacities: BTreeMap<String, f64>,
    bins: BTreeMap<String, Vec<u32>>,
}

impl Loads {
    /// Bins the samples between two times. `carries` is each PoP's capacity in requests per second.
    pub fn new(
        seen: &[Sample],
        pop_of: &BTreeMap<u16, String>,
        capacities: &BTreeMap<String, f64>,
        (from_us, over_us): (u64, u64),
    ) -> Self {
        let count = usize::try_from(over_us.saturating_sub(from_us) / BIN_US + 1).unwrap_or(1);
        let mut bins: BTreeMap<String, Vec<u32>> =
            capacities.keys().map(|pop| (pop.clone(), vec![0; count])).collect();
        for seen in seen.iter().filter(|seen| seen.done_us >= from_us) {
            let pop = seen.outcome.node().and_then(|node| pop_of.get(&node));
            let at = usize::try_from((seen.done_us - from_us) / BIN_US).unwrap_or(usize::MAX);
            if let Some(bin) = pop.and_then(|pop| bins.get_mut(pop)?.get_mut(at)) {
                *bin += 1;
            }
        }
        Self { from_us, over_us, capacities: capacities.clone(), bins }
    }

    /// A PoP's mean requests per second between two times, over whole bins.
    pub fn mean(&self, pop: &str, from_us: u64, to_us: u64) -> f64 {
        let at = |us: u64| usize::try_from(us.saturating_sub(self.from_us) / BIN_US).unwrap_or(usize::MAX);
        let bins = self.bins.get(pop).and_then(|bins| bins.get(at(from_us)..at(to_us).min(bins.len())));
        let bins = bins.unwrap_or_default();
        let sum: f64 = bins.iter().map(|bin| f64::from(*bin)).sum();
        sum / bins.len().max(1) as f64 * (1e6 / BIN_US as f64)
    }
}

/// Plots load as a share of each PoP's capacity, with the route changes below it.
pub fn loads(loads: &Loads, changes: &[Change], grown_us: u64, heading: &str) -> String {
    let mut picture = Picture::new(loads.over_us.saturating_sub(loads.from_us));
    _ = draw(&mut picture, loads, changes, grown_us);
    picture.framed("fine", heading, "responses per second, as a share of each PoP's capacity")
}

fn draw(picture: &mut Picture, loads: &Loads, changes: &[Change], grown_us: u64) -> Drawn {
    let floor = picture.y + HIGH;
    let y = |share: f64| floor - HIGH * share.min(SHARE_MAX) / SHARE_MAX;
    for percent in [0, 100, 200, 300] {
        let at = y(f64::from(percent) / 100.0);
        picture.y = at - 9.0;
        picture.label(&format!("{percent} %"), "")?;
        picture.line(at)?;
    }
    picture.curve("edge", &[(LEFT, y(1.0)), (LEFT + WIDE, y(1.0))], "the capacity")?;
    let x = picture.x(grown_us.saturating_sub(loads.from_us));
    picture.curve("edge", &[(x, floor - HIGH), (x, floor)], "the load grows")?;
    let classes: Vec<(&str, &str)> =
        CLASSES.into_iter().cycle().zip(loads.bins.keys().map(String::as_str)).collect();
    for (class, pop) in &classes {
        let capacities = loads.capacities[*pop];
        let bins = &loads.bins[*pop];
        // The last bin is incomplete.
        let points: Vec<(f64, f64)> = (0_u64..)
            .zip(&bins[..bins.len() - 1])
            .map(|(at, bin)| (picture.x(at * BIN_US + BIN_US / 2), y(f64::from(*bin) / capacities)))
            .collect();
        picture.curve(
            &format!("curve {class}"),
            &points,
            &format!("{pop}: 100 % are {capacities:.0} requests/s"),
        )?;
    }
    picture.y = floor + 18.0;
    picture.title("changes of routes")?;
    for (class, pop) in &classes {
        picture.label(pop, "")?;
        let top = picture.y;
        for change in changes.iter().filter(|change| change.pop == **pop).take(CHANGES_MAX) {
            let x = picture.x(change.at_us.saturating_sub(loads.from_us));
            picture.rect(class, (x - 1.0, top + 2.0), (2.0, ROW - 4.0), &change.what)?;
        }
        picture.y = top + ROW;
    }
    let to = picture.y;
    // The grid lies behind everything.
    let drawn = std::mem::take(&mut picture.out);
    picture.axis(to)?;
    picture.out.push_str(&drawn);
    picture.legend(&classes)
}

#[cfg(test)]
mod tests {
    use super::{super::probe::Outcome, *};

    fn seen(second: u64, node: u16) -> Sample {
        let at = 10_000_000 + second * BIN_US;
        Sample { sent_us: at, done_us: at + 1, provider: 0, vip: 0, outcome: Outcome::By(node) }
    }

    #[test]
    fn loads_are_counted_by_pop_and_second_and_drawn() {
        let pops = BTreeMap::from([(0, "lon".to_owned()), (1, "ams".to_owned())]);
        let capacities = BTreeMap::from([("lon".to_owned(), 2.0), ("ams".to_owned(), 4.0)]);
        let mut all = vec![seen(0, 0); 6];
        all.extend([seen(1, 0), seen(1, 1), seen(1, 1), seen(2, 1)]);
        let lost = Sample { outcome: Outcome::Silent, ..seen(1, 0) };
        all.push(lost);
        let loads = Loads::new(&all, &pops, &capacities, (10_000_000, 13_000_000));
        assert_eq!(loads.mean("lon", 10_000_000, 12_000_000), 3.5);
        assert_eq!(loads.mean("ams", 11_000_000, 13_000_000), 1.5);
        assert_eq!(loads.mean("nyc", 10_000_000, 13_000_000), 0.0);
        let change =
            Change { at_us: 11_500_000, pop: "lon".to_owned(), what: "198.18.0.0/27 <away>".to_owned() };
        let svg = super::loads(&loads, &[change], 11_000_000, "lon & others");
        assert_eq!(svg.matches("<polyline class=\"curve").count(), 2, "{svg}");
        assert!(svg.contains("lon &amp; others") && svg.contains("&lt;away&gt;"), "{svg}");
        assert!(svg.contains("x1=\"130.0\"") && svg.ends_with("</svg>\n"), "{svg}");
    }
}
