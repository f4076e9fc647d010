//! Bounds on the values by which one service could use up a node. An editor may go as far as an administrator has.

use std::time::Duration;

use starling_edge::ServiceSettings;
use starling_origin::PoolSettings;

struct Bound {
    /// It completes "only an administrator can".
    excess: &'static str,
    max: usize,
    measure: fn(&ServiceSettings) -> usize,
}

const BOUNDS: &[Bound] = &[
    Bound {
        excess: "give a service more than 100 hosts",
        max: 100,
        measure: |service| service.named_domains().len(),
    },
    Bound {
        excess: "give a service more than 64 origins or other servers",
        max: 64,
        measure: |service| {
            service.named_servers().len().max(service.pools().map(|pool| pool.origins.len()).sum())
        },
    },
    Bound { excess: "set `health.interval` below 1s", max: 3_600, measure: checks_per_hour },
    Bound {
        excess: "set `origin.warm_connections` above 8",
        max: 8,
        measure: |service| largest(service, |pool| pool.warm_connections.unwrap_or(0)),
    },
    Bound {
        excess: "set `origin.concurrency_max` above 4096",
        max: 4_096,
        measure: |service| largest(service, |pool| pool.concurrency_max),
    },
    Bound {
        excess: "set `origin.queue_max` above 16384",
        max: 16_384,
        measure: |service| largest(service, |pool| pool.queue_max),
    },
    Bound {
        excess: "set `origin.head_bytes_max` above 256KiB",
        max: 256 << 10,
        measure: |service| largest(service, |pool| pool.head_bytes_max),
    },
    // A connection is judged when it is opened.
    Bound {
        excess: "set `origin.connection_age_max` above 1h",
        max: 3_600_000,
        measure: |service| largest(service, |pool| millis(pool.connection_age_max)),
    },
    Bound {
        excess: "set `images.pixels_max` above 100000000",
        max: 100_000_000,
        measure: |service| service.images.as_ref().map_or(0, |images| images.pixels_max as usize),
    },
    Bound {
        excess: "set `compression.bytes_max` above 64MiB",
        max: 64 << 20,
        measure: |service| service.compression.bytes_max as usize,
    },
    Bound {
        excess: "set `waf.timeout` above 10s",
        max: 10_000,
        measure: |service| service.waf.as_ref().map_or(0, |waf| millis(waf.timeout)),
    },
];

pub(super) fn check(old: &ServiceSettings, new: &ServiceSettings) -> Result<(), String> {
    for Bound { excess, max, measure } in BOUNDS {
        if measure(new) > measure(old).max(*max) {
            return Err(format!("only an administrator can {excess}"));
        }
    }
    Ok(())
}

fn largest(service: &ServiceSettings, value: fn(&PoolSettings) -> usize) -> usize {
    service.pools().map(value).max().unwrap_or(0)
}

fn checks_per_hour(service: &ServiceSettings) -> usize {
    let of_cdns = service.steering.iter().map(|steering| &steering.health);
    let checks = service.pools().flat_map(|pool| &pool.health).chain(of_cdns);
    checks.map(|health| 3_600_000 / millis(health.interval).max(1)).max().unwrap_or(0)
}

fn millis(time: Duration) -> usize {
    time.as_millis().try_into().unwrap_or(usize::MAX)
}
