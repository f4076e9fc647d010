//! Formats the choice of a PoP.

use serde_json::Value;
use starling_anycast::dns::{Candidate, Explanation};

use super::{
    read,
    table::{
        Column::{Left, Right},
        table,
    },
};

pub(crate) fn dns_choice(answer: &Value) -> String {
    read(answer, |Explanation { summary, pops, .. }| {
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
        format!("{summary}\n\n{}", table(columns, &pops.into_iter().map(row).collect::<Vec<_>>()))
    })
}
