//! Formats what browsers have measured, and the shares of several CDNs.

use starling_api::{
    analytics::{TimingGroup, TimingsReport},
    steering::SteeringReport,
};
use starling_portable::text::printable;

use super::{
    analytics::heading,
    table::{Left, Right, table},
};

pub(crate) fn rum(report: TimingsReport) -> String {
    let mut text = heading(report.from, report.to, &report.coverage);
    if report.services.is_empty() {
        return text + "no browser has reported; `rum = {}` in a service turns that on\n";
    }
    text += "the 75th percentiles\n";
    let lists = [
        ("SERVICE", report.services),
        ("POP", report.pops),
        ("COUNTRY", report.countries),
        ("NETWORK", report.networks),
    ];
    for (head, groups) in lists.into_iter().filter(|(_, groups)| !groups.is_empty()) {
        let [views, ttfb, fcp, lcp, inp, cls] = ["VIEWS", "TTFB", "FCP", "LCP", "INP", "CLS"].map(Right);
        let rows = groups.iter().map(row);
        text = text + "\n" + &table([Left(head), views, ttfb, fcp, lcp, inp, cls, Left("")], rows);
    }
    text
}

pub(crate) fn steering(SteeringReport { services }: SteeringReport) -> String {
    if services.is_empty() {
        return "no service has `steering`".to_owned();
    }
    let mut rows = Vec::new();
    for service in &services {
        for (scope, share) in
            service.scopes.iter().flat_map(|scope| scope.shares.iter().map(move |share| (scope, share)))
        {
            let role = format!("{:?}", share.role).to_lowercase();
            let problem = service.problems.get(&share.cdn).map(|problem| format!(": {}", printable(problem)));
            rows.push([
                service.service.clone(),
                scope.visitors.clone(),
                share.cdn.clone(),
                format!("{:.1} %", f64::from(share.permille) / 10.0),
                share.p75_ms.map_or("-".to_owned(), |ms| format!("{ms} ms")),
                role + &problem.unwrap_or_default(),
            ]);
        }
    }
    table([Left("SERVICE"), Left("VISITORS"), Left("CDN"), Right("SHARE"), Right("P75"), Left("WHY")], rows)
}

fn row(TimingGroup { name, metrics }: &TimingGroup) -> [String; 8] {
    let [ttfb, fcp, lcp, inp] = ["ttfb", "fcp", "lcp", "inp"]
        .map(|metric| metrics.get(metric).map_or("-".to_owned(), |timing| format!("{} ms", timing.p75)));
    let cls =
        metrics.get("cls").map_or("-".to_owned(), |timing| format!("{:.3}", f64::from(timing.p75) / 1_000.0));
    let views = metrics.values().map(|timing| timing.samples).max().unwrap_or(0);
    let cdns = metrics
        .iter()
        .filter_map(|(metric, timing)| Some(format!("{} {} ms", metric.strip_prefix("cdn.")?, timing.p75)));
    [name.clone(), views.to_string(), ttfb, fcp, lcp, inp, cls, cdns.collect::<Vec<_>>().join(", ")]
}
