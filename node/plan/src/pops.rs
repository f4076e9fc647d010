//! The PoP and the shield for a visitor, and the city whose PoP would help most.

use starling_api::plan::{questions, report::rounded};

use crate::{
    Calculator, Curve, Observed, Plan, PlanError, Table,
    Unit::{Count, Millis, Percent, Text},
    calculator::Values,
    places::{CITIES, Place, RTT_FORMULA},
};

pub(crate) const CALCULATOR: Calculator = Calculator { question: questions::POPS, compute, curves: &[] };

const NEAR_MS: f64 = 50.0;
const ADDED_MAX: usize = 8;

/// Places with their shares of the requests, and the round trip to their nearest PoP.
struct Demand(Vec<(Place, f64, f64)>);

fn compute(values: &Values, _: &Observed) -> Result<Plan, PlanError> {
    let read = |name: &str, text: &str| Place::parse(text).map_err(|why| PlanError::input(name, why));
    let (place, origin) = (read("place", values.text("place"))?, read("origin", values.text("origin"))?);
    let pops = values.text("pops").split(',').map(|pop| read("pops", pop)).collect::<Result<Vec<_>, _>>()?;
    let nearest = |to: &Place| {
        let nearer = |one: &&Place, other: &&Place| one.rtt_ms(to).total_cmp(&other.rtt_ms(to));
        pops.iter().min_by(nearer).expect("a text has one part at least")
    };
    let cacheable = match values.text("content") {
        "static" | "video" => "yes, with a long lifetime",
        "page" | "api" => "if it is the same for all visitors, with a short lifetime or purges",
        "personal" => "no: the PoP only saves the handshakes with the origin",
        other => {
            return Err(PlanError::input(
                "content",
                format!("{other:?} is not static, video, page, api or personal"),
            ));
        }
    };
    let (mut plan, pop, shield) = (Plan::default(), nearest(&place), nearest(&origin));
    plan.add_text("nearest_pop", &pop.name, "the least distance from place");
    let edge = plan.add("edge_rtt", Millis, place.rtt_ms(pop), RTT_FORMULA);
    plan.add("origin_rtt", Millis, place.rtt_ms(&origin), RTT_FORMULA);
    plan.add_text("cacheable", cacheable, "by content");
    plan.add_text(
        "shield",
        &shield.name,
        "the least distance from origin; `shield_region` chooses its region",
    );
    let inner = if std::ptr::eq(pop, shield) { 0.0 } else { pop.rtt_ms(shield) };
    plan.add(
        "miss_rtt",
        Millis,
        edge + inner + shield.rtt_ms(&origin),
        "edge_rtt + PoP to shield + shield to origin",
    );
    plan.add("shield_relief", Count, pops.len() as f64, "the PoPs, whose fetches after a purge become one");

    let mut demand = Demand::parse(values.text("visitors"), &mut plan.notes)?;
    pops.iter().for_each(|pop| demand.add(pop));
    let mean = plan.add("mean_rtt", Millis, demand.mean_ms(None), "Σ share × round trip to the nearest PoP");
    plan.add(
        "within_50_ms",
        Percent,
        demand.near_percent(),
        "Σ share, where that round trip is at most 50 ms",
    );
    let ranked = demand.ranked();
    if let Some((city, after)) = ranked.first() {
        plan.add_text("next_pop", &city.name, "the city that lowers mean_rtt most");
        plan.add("next_gain", Millis, mean - after, "mean_rtt − mean_rtt with next_pop");
    }
    let row = |(city, after): &(&Place, f64)| {
        vec![city.name.clone().into(), rounded(*after), rounded(mean - after)]
    };
    let columns = [("city", Text), ("mean_rtt", Millis), ("gain", Millis)];
    let rows = ranked.iter().take(5).map(row).collect();
    plan.tables.push(Table::new("candidates", "mean_rtt with one more PoP", &columns, rows));

    let (mut rows, mut order) = (vec![vec![pops.len().into(), rounded(mean)]], Vec::new());
    while let Some((city, after)) = demand.ranked().first().copied().filter(|_| order.len() < ADDED_MAX) {
        demand.add(city);
        order.push(city.name.as_str());
        rows.push(vec![(pops.len() + order.len()).into(), rounded(after)]);
    }
    let formula = format!("the best city is added each time: {}", order.join(", "));
    let table = Table::new("mean_rtt by PoPs", &formula, &[("pops", Count), ("mean_rtt", Millis)], rows);
    plan.curves.push(Curve { table, is_logarithmic: false });
    Ok(plan)
}

impl Demand {
    fn parse(text: &str, notes: &mut Vec<String>) -> Result<Self, PlanError> {
        let wrong = |why: String| PlanError::input("visitors", why);
        let (mut places, mut unknown) = (Vec::new(), Vec::new());
        for item in text.split(',') {
            let (name, weight) =
                item.split_once('=').map_or((item.trim(), "1"), |(a, b)| (a.trim(), b.trim()));
            let weight = weight.parse().ok().filter(|weight: &f64| (0.0..1e18).contains(weight));
            let weight = weight.ok_or_else(|| wrong(format!("{item:?} has no weight such as DE=60")))?;
            if name != "world" && name.len() != 2 {
                places.push((Place::parse(name).map_err(wrong)?, weight));
                continue;
            }
            let cities =
                CITIES.iter().filter(|city| name == "world" || city.country.eq_ignore_ascii_case(name));
            let users: f64 = cities.clone().map(|city| city.users).sum();
            places.extend(cities.map(|city| (city.place.clone(), weight * city.users / users)));
            unknown.extend((users == 0.0).then_some((name, weight)));
        }
        let total: f64 = places.iter().map(|(_, weight)| weight).sum();
        if total == 0.0 {
            return Err(wrong("no visitor is in a known place: write NAME@LATITUDE/LONGITUDE=WEIGHT".into()));
        }
        if !unknown.is_empty() {
            let (names, weights): (Vec<_>, Vec<f64>) = unknown.into_iter().unzip();
            let weight: f64 = weights.iter().sum();
            let percent = 100.0 * weight / (total + weight);
            notes.push(format!(
                "{percent:.1} % of visitors are left out: no city is known in {}.",
                names.join(", ")
            ));
        }
        Ok(Self(places.into_iter().map(|(place, weight)| (place, weight / total, f64::INFINITY)).collect()))
    }

    fn add(&mut self, pop: &Place) {
        self.0.iter_mut().for_each(|(place, _, rtt)| *rtt = rtt.min(place.rtt_ms(pop)));
    }

    fn mean_ms(&self, with: Option<&Place>) -> f64 {
        self.0
            .iter()
            .map(|(place, share, rtt)| share * with.map_or(*rtt, |pop| rtt.min(place.rtt_ms(pop))))
            .sum()
    }

    fn near_percent(&self) -> f64 {
        self.0.iter().filter(|(.., rtt)| *rtt <= NEAR_MS).fold(0.0, |sum, (_, share, _)| sum + 100.0 * share)
    }

    /// The cities that lower the mean, the best first, each with the new mean.
    fn ranked(&self) -> Vec<(&'static Place, f64)> {
        let now = self.mean_ms(None);
        let all = CITIES.iter().map(|city| (&city.place, self.mean_ms(Some(&city.place))));
        let mut better: Vec<_> = all.filter(|(_, mean)| *mean < now - 0.005).collect();
        better.sort_by(|one, other| one.1.total_cmp(&other.1));
        better
    }
}
