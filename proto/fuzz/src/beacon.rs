//! The beacons of real-user monitoring.

use starling_base::handler::{Request, Scheme};
use starling_proto::FieldList;
use starling_rum::{METRICS, Monitor, Probes, Settings, Site};

/// A beacon adds at most one bounded value to each known metric, and a refused one adds none.
pub fn query(bytes: &[u8]) {
    let probes = Probes { percent: 1, urls: [("a".to_owned(), String::new())].into() };
    let site = Site { name: "shop", hosts: &[], settings: &Settings::default(), probes: &probes };
    let (target, peer) =
        (format!("/.starling/beacon?{}", String::from_utf8_lossy(bytes)), ([192, 0, 2, 1], 1));
    let mut request =
        Request::get(Scheme::Https, "shop.test".to_owned(), target, FieldList::default(), peer.into());
    request.method = "POST".parse().expect("it is a method");
    let monitor = Monitor::default();
    let status = monitor.answer(&site, &request, 0).expect("every beacon is answered").status();
    for (metric, values) in monitor.take().percentiles_by(|series| Some(series.metric.clone())) {
        assert!(METRICS.contains(&&*metric) || metric == "cdn.a", "{metric}");
        assert!(status == 204 && values.samples == 1 && values.p95 < 126_000, "{status} {values:?}");
    }
}
