//! Formats the choice of a PoP.

use starling_api::dns::{Candidate, Explanation};

use super::table::{Left, Right, table};

pub(crate) fn dns_choice(Explanation { summary, pops, .. }: Explanation) -> String {
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let row = |pop: Candidate| {
        [
            pop.name,
            cell(pop.prefix),
            cell(pop.rtt_ms.map(|ms| format!("{ms} ms"))),
            pop.samples.to_string(),
            cell(pop.distance_km.map(|km| format!("{km} km"))),
            pop.state,
        ]
    };
    let columns = [
        Left("POP"),
        Left("CLIENTS"),
        Right("ROUND TRIP"),
        Right("SAMPLES"),
        Right("DISTANCE"),
        Left("STATE"),
    ];
    format!("{summary}\n\n{}", table(columns, pops.into_iter().map(row)))
}
