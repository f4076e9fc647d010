//! What each calculator of `/v1/plan/{name}` is asked. Its inputs are the parameters of that route, and the flags of `starling plan`.

use super::input::{Input, Unit::*, number, words};

pub struct Question {
    pub name: &'static str,
    pub about: &'static str,
    pub inputs: &'static [Input],
}

pub const ALL: [Question; 6] = [LATENCY, HIT_RATIO, POPS, PUSH_OR_PULL, CAPACITY, MULTI_CDN];

pub const LATENCY: Question = Question {
    name: "latency",
    about: "Show the steps of a request without and with a CDN",
    inputs: &[
        number("origin_rtt", Millis, "160", (0.0, 400.0), "The round trip to the origin"),
        number("pop_rtt", Millis, "10", (0.0, 100.0), "The round trip to the PoP"),
        number("origin_distance", Kilometres, "0", (0.0, 20_000.0), "Above 0, it replaces origin_rtt"),
        number("pop_distance", Kilometres, "0", (0.0, 5_000.0), "Above 0, it replaces pop_rtt"),
        number("origin_time", Millis, "50", (0.0, 1000.0), "The time that the origin works"),
        number("hit_ratio", Percent, "90", (0.0, 100.0), "The share of hits"),
        number("dns", Millis, "50", (0.0, 200.0), "The DNS lookup without a CDN"),
        number("cdn_dns", Millis, "20", (0.0, 200.0), "The DNS lookup with a CDN"),
        number("tls_trips", Count, "1", (0.0, 2.0), "The round trips of TLS without a CDN"),
        number("cdn_tls_trips", Count, "1.5", (0.0, 2.0), "The round trips of TLS with a CDN"),
    ],
};

pub const HIT_RATIO: Question = Question {
    name: "hit-ratio",
    about: "Predict the hit ratio by cache size and lifetime, and rank the changes that raise it",
    inputs: &[
        number("memory", Bytes, "64MiB", (1e6, 1e12), "The memory tier"),
        number("disk", Bytes, "10GiB", (0.0, 2e11), "The disk tier"),
        number(
            "lifetime",
            Seconds,
            "1h",
            (1.0, 1e7),
            "The lifetime; for a log, of content that has none yet",
        ),
        number("object_size", Bytes, "100kB", (1e2, 1e9), "The mean size; for a log, of objects without one"),
        number("head_size", Bytes, "200", (0.0, 4096.0), "The size of a response's header fields"),
        number("rate", Count, "1000", (1.0, 1e7), "The mean requests a second; a log has its own"),
        number("objects", Count, "1000000", (10.0, 1e9), "The number of objects; a log has its own"),
        number("skew", Count, "0.9", (0.0, 1.5), "The exponent of Zipf's law; a log has its own"),
        number("changes", Count, "10000", (0.0, 1e6), "The objects that change in a day; a log has its own"),
    ],
};

pub const POPS: Question = Question {
    name: "pops",
    about: "Find the nearest PoP and shield for a place, and the city for the next PoP",
    inputs: &[
        words("place", "Sydney", "The visitor's city, an airport's code, or NAME@LATITUDE/LONGITUDE"),
        words("pops", "London,New York,Tokyo", "The places of the PoPs, with commas between them"),
        words("origin", "New York", "The place of the origin"),
        words("content", "static", "The kind of content: static, video, page, api or personal"),
        words("visitors", "world", "Countries or places with their weights, such as DE=60,Tokyo=40"),
    ],
};

pub const PUSH_OR_PULL: Question = Question {
    name: "push-or-pull",
    about: "Compare pushing content with fetching it on demand",
    inputs: &[
        number("objects", Count, "100000", (10.0, 1e9), "The number of objects"),
        number("object_size", Bytes, "500kB", (1e2, 1e10), "The mean size of an object"),
        number("changes", Count, "1000", (0.0, 1e6), "The objects that change in a day"),
        number("rate", Count, "1000", (1.0, 1e7), "The mean requests a second"),
        number(
            "skew",
            Count,
            "0.9",
            (0.0, 1.5),
            "The exponent of Zipf's law; at 0 all objects are as popular",
        ),
        number("pop_count", Count, "10", (1.0, 300.0), "The PoPs, which share the traffic equally"),
        number("lifetime", Seconds, "1h", (1.0, 1e7), "The lifetime of a pulled object"),
    ],
};

pub const CAPACITY: Question = Question {
    name: "capacity",
    about: "Size bandwidth, storage and nodes",
    inputs: &[
        number("rate", Count, "10000", (1.0, 1e7), "The mean requests a second"),
        number("users", Count, "0", (0.0, 1e8), "The daily users; above 0, they replace rate"),
        number("user_requests", Count, "100", (1.0, 1e4), "The requests of a user in a day"),
        number("response_size", Bytes, "100kB", (1e2, 1e9), "The mean size of a response"),
        number("peak_factor", Count, "3", (1.0, 100.0), "The peak rate divided by the mean"),
        number("catalogue", Bytes, "1TB", (1e6, 1e16), "The size of all objects"),
        number("hot_share", Percent, "20", (0.0, 100.0), "The share of the catalogue that a PoP holds"),
        number("hit_ratio", Percent, "95", (0.0, 100.0), "The share of hits"),
        number("byte_hit_ratio", Percent, "95", (0.0, 100.0), "The share of bytes that come from a cache"),
        number("pop_count", Count, "10", (1.0, 300.0), "The PoPs, which share the traffic equally"),
        number("node_cores", Count, "8", (1.0, 128.0), "The cores of a node"),
        number("node_gbits", Count, "10", (1.0, 400.0), "The Gbit/s of a node"),
        number("utilisation", Percent, "60", (10.0, 100.0), "The highest use of a node's cores and network"),
        // These two are over twice a hit over TLS and a stored miss in the package of 0.4.0. A slow core or build needs more.
        number("hit_cpu", Millis, "0.036", (0.005, 0.5), "The CPU time of a hit"),
        number("miss_cpu", Millis, "0.26", (0.02, 2.0), "The CPU time of a miss"),
    ],
};

pub const MULTI_CDN: Question = Question {
    name: "multi-cdn",
    about: "Compare the downtime of one CDN with that of several",
    inputs: &[
        number("availability", Percent, "99.95", (99.0, 100.0), "The availability of the first CDN"),
        number("other_availability", Percent, "99.95", (99.0, 100.0), "The availability of each other CDN"),
        number("other_cdns", Count, "1", (1.0, 4.0), "The number of other CDNs"),
        number("incidents", Count, "1", (0.1, 10.0), "The outages of the first CDN in 30 days"),
        number("check_interval", Seconds, "30", (1.0, 90.0), "The time between health checks"),
        number("failed_checks", Count, "3", (1.0, 10.0), "The failed checks before a switch"),
        number("dns_ttl", Seconds, "60", (0.0, 600.0), "The lifetime of DNS answers"),
        number("rate", Count, "10000", (1.0, 1e7), "The mean requests a second"),
    ],
};
