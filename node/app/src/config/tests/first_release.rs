//! A file, flags and variables that were written for the first release (commit 1930c4d) keep their meaning.

use super::*;

const FILE: &str = r#"
node = { region = "eu", mesh = "127.0.0.1:7000", drain_timeout_ms = 9000 }
mesh = { questions_max = 11, heartbeat_ms = "250ms" }
store = { dirty_bytes_max = "2MiB", disk_bytes_max = 1_000_000 }

[anycast]
prefixes = ["192.0.2.0/24"]
well_after_ms = 12
load = { taker_percent = 13, hot_ms = 14, dwell_ms = "15s", forget_half_ms = 16 }
takers = [{ pop = "ams", share = 2 }]
by_hand = [{ prefix = "192.0.2.0/24", prepends = 3 }]
pops = [{ pop = "lon", ipv4 = ["192.0.2.1"] }]
bgp = { asn = 64512, router_id = "10.0.1.2", peers = [{ address = "10.0.1.1", asn = 64512, hold_s = 30 }] }

[dns]
listen = ["127.0.0.1:5353"]
zones = [{ name = "cdn.example.", nameservers = [{ name = "ns.other.example." }], ttl_s = 25 }]

[[services]]
name = "site"
hosts = ["*"]
origins = ["http://127.0.0.1:8000"]
policy = { default_ttl_ms = "1m", store_set_cookie = "if-explicit" }
"#;

#[test]
fn its_file_means_the_same() {
    let config = parsed(FILE).unwrap();
    assert_eq!((config.mesh.unwrap().link.requests_max, config.store.write_queue_bytes_max), (11, 2 << 20));
    assert_eq!(config.front.limits.drain_timeout, Duration::from_secs(9));
    let anycast = config.anycast.unwrap();
    let load = &anycast.routes.load;
    assert_eq!((anycast.routes.healthy_after_ms, load.failover_permille, load.shed_after_ms), (12, 130, 14));
    assert_eq!((load.restore_after_ms, load.shed_decay_half_life_ms), (15_000, 16));
    assert_eq!((&*anycast.failover_pops[0].pop.to_string(), anycast.overrides[0].prepends), ("eu/ams", 3));
    assert_eq!((anycast.bgp.unwrap().peers[0].hold_s, config.dns.unwrap().server.zones[0].ttl_s), (30, 25));
}

#[test]
fn its_flags_and_variables_override_either_spelling_in_the_file() {
    let flags = "--name a --region us --pop nyc --data d --http 127.0.0.1:1 --admin 127.0.0.1:2 --mesh 127.0.0.1:3 \
                 --peer 127.0.0.1:4 --weight 50 --region-expect 3 --memory 2GiB --disk 0 --access-log full \
                 --log-level debug --log-format json --set mesh.questions_max=21";
    let variables = [("STARLING_MESH_REQUESTS_MAX", "1"), ("STARLING_ANYCAST_LOAD_HOT_MS", "22s")];
    for file in [FILE, &FILE.replace("questions_max", "requests_max").replace("hot_ms", "shed_after_ms")] {
        let config = parse("site.toml", file, &sources(flags, &variables)).unwrap();
        let mesh = config.mesh.unwrap();
        assert_eq!((mesh.link.requests_max, mesh.gossip.weight, mesh.region.expect), (21, 50, Some(3)));
        assert_eq!((config.store.memory_bytes_max, config.store.disk_bytes_max), (2 << 30, 0));
        assert_eq!(config.anycast.unwrap().routes.load.shed_after_ms, 22_000);
        assert!(!config.notes.concat().contains("sets nothing"), "{:?}", config.notes);
    }
    let files = sources("--https 127.0.0.1:5 --cert a --key b --cluster-key-pub c --ticket d", &[]).flags;
    assert!(files.keys().eq(["node.cert", "node.cluster_key_pub", "node.https", "node.key", "node.ticket"]));
}

#[test]
fn a_problem_names_the_key_as_it_was_written() {
    let found = problems(&FILE.replace("share = 2", "share = 0"));
    assert!(found[0].starts_with("site.toml:10:34: anycast.takers[0].share: found 0"), "{found:?}");
    let found = problems(&FILE.replace("hot_ms = 14", "hot_ms = 14, shed_after_ms = 1"));
    assert!(found[0].contains("anycast.load.hot_ms: this is an older name of `shed_after`"), "{found:?}");
}
