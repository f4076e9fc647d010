//! Mistakes in `[anycast]` and `[dns]` are reported by their keys.

use super::*;

const GOOD: &str = r#"[node]
region = "eu"
pop = "lon"

[anycast]
prefixes = ["192.0.2.0/24", "2001:db8:100::/48"]
communities = ["64512:1"]
large_communities = ["64512:1:2"]
prepends = 0
prepends_max = 3
fail_after_ms = "1s"
capacity = 4000
level_communities = ["64512:71"]
level_attributes = true

[anycast.load]
high_percent = 90
target_percent = 80
low_percent = 60

[anycast.damping]
suppress = 2000
reuse = 750

[anycast.drain]
community = "64512:900"
step_ms = "5s"

[[anycast.providers]]
name = "transit-a"
levels = ["64500:101"]

[[anycast.failover_pops]]
pop = "ams"
provider = "transit-a"
share = 2

[[anycast.pops]]
pop = "lon"
ipv4 = ["203.0.113.1"]
latitude = 51.5
longitude = -0.1
clients = ["10.1.0.0/16"]

[[anycast.overrides]]
prefix = "192.0.2.0/24"
prepends = 1

[anycast.bgp]
asn = 64512
router_id = "10.0.0.2"

[[anycast.bgp.peers]]
address = "10.0.0.1"
next_hop_v6 = "2001:db8::2"
asn = 64500
hold_s = 9
password = "s3cret"

[anycast.bgp.peers.bfd]
interval_ms = 100

[anycast.bird]
file = "/run/bird/starling.conf"
asn = 64512
protocol = "starling"

[anycast.exabgp]
asn = 64512
next_hop_v6 = "2001:db8:1::2"

[anycast.ask]
every_ms = 50
silence_ms = 300

[dns]
listen = ["127.0.0.1:5353"]
udp_bytes_max = 1232
client_bits_v4 = 24

[dns.rate]
burst = 2000

[dns.tcp]
idle_timeout_ms = 10000

[[dns.zones]]
name = "cdn.example."
names = ["www", "*"]
nameservers = [{ name = "ns1.cdn.example.", addresses = ["192.0.2.53"] }]
ttl_s = 20
fallback = "www.other.example."
pops_max = 1
alpn = ["h2"]
records = [{ name = "@", type = "MX", value = "10 mail.example.com." }]

[[services]]
name = "site"
hosts = ["*"]
origins = ["http://127.0.0.1:8000"]
"#;

/// The only zone there.
const ZONE: &str = r#"[[dns.zones]]
name = "cdn.example."
names = ["www", "*"]
nameservers = [{ name = "ns1.cdn.example.", addresses = ["192.0.2.53"] }]
ttl_s = 20
fallback = "www.other.example."
pops_max = 1
alpn = ["h2"]
records = [{ name = "@", type = "MX", value = "10 mail.example.com." }]
"#;

/// Each row has a text, its replacement, and the key that the problem must name.
const MISTAKES: &[(&str, &str, &str)] = &[
    (r#""192.0.2.0/24", "2001"#, r#""192.0.2.0/33", "2001"#, "anycast.prefixes[0]"),
    (r#""192.0.2.0/24", "2001"#, r#""192.0.2.1/24", "2001"#, "anycast.prefixes[0]"),
    (r#""192.0.2.0/24", "2001"#, r#""2001:db8:100::/48", "2001"#, "anycast.prefixes[1]"),
    (r#"prefixes = ["192.0.2.0/24", "2001:db8:100::/48"]"#, "prefixes = []", "anycast.prefixes"),
    (r#"communities = ["64512:1"]"#, r#"communities = ["65536:1"]"#, "anycast.communities[0]"),
    (r#"["64512:1:2"]"#, r#"["64512:1"]"#, "anycast.large_communities[0]"),
    ("prepends = 0", "prepends = 11", "anycast.prepends"),
    ("prepends_max = 3", "prepends_max = -1", "anycast.prepends_max"),
    ("fail_after_ms = \"1s\"", "fail_after_ms = \"soon\"", "anycast.fail_after_ms"),
    ("capacity = 4000", "capacity = 0", "anycast.capacity"),
    ("capacity = 4000", "capacities = 4000", "anycast.capacities"),
    ("low_percent = 60", "low_percent = 60\nfailover_percent = 95", "anycast.load.failover_percent"),
    ("next_hop_v6 = \"2001:db8::2\"\n", "", "anycast.bgp.peers"),
    ("[anycast.exabgp]\nasn = 64512", "[anycast.exabgp]\nasn = 0", "anycast.exabgp.asn"),
    ("high_percent = 90", "high_percent = 70", "anycast.load.target_percent"),
    ("low_percent = 60", "low_percent = 80", "anycast.load.target_percent"),
    ("low_percent = 60", "low_permille = 600", "anycast.load.low_permille"),
    ("reuse = 750", "reuse = 2000", "anycast.damping.reuse"),
    ("reuse = 750", "half_life_ms = 0", "anycast.damping.half_life_ms"),
    ("\"64512:900\"", "\"gone\"", "anycast.drain.community"),
    ("step_ms = \"5s\"", "step_s = 5", "anycast.drain.step_s"),
    ("name = \"transit-a\"\n", "", "anycast.providers[0].name"),
    ("levels = [\"64500:101\"]", "", "anycast.providers[0].levels"),
    ("provider = \"transit-a\"", "provider = \"transit-b\"", "anycast.failover_pops[0].provider"),
    ("share = 2", "share = 0", "anycast.failover_pops[0].share"),
    ("pop = \"ams\"\n", "", "anycast.failover_pops[0].pop"),
    ("ipv4 = [\"203.0.113.1\"]", "ipv4 = [\"2001:db8::1\"]", "anycast.pops[0].ipv4[0]"),
    ("latitude = 51.5", "latitude = 151.5", "anycast.pops[0].latitude"),
    ("longitude = -0.1\n", "", "anycast.pops[0].longitude"),
    ("clients = [\"10.1.0.0/16\"]", "clients = [\"10.1.1.0/16\"]", "anycast.pops[0].clients[0]"),
    ("prefix = \"192.0.2.0/24\"", "prefix = \"198.51.100.0/24\"", "anycast.overrides[0].prefix"),
    ("asn = 64512\nrouter_id", "asn = 0\nrouter_id", "anycast.bgp.asn"),
    ("router_id = \"10.0.0.2\"", "router_id = \"0.0.0.0\"", "anycast.bgp.router_id"),
    ("router_id = \"10.0.0.2\"", "", "anycast.bgp.router_id"),
    ("address = \"10.0.0.1\"", "address = \"fe80::1\"", "anycast.bgp.peers[0].address"),
    ("asn = 64500", "asn = 23456", "anycast.bgp.peers[0].asn"),
    ("hold_s = 9", "hold_s = 2", "anycast.bgp.peers[0].hold_s"),
    ("hold_s = 9", "hold = 9", "anycast.bgp.peers[0].hold"),
    ("password = \"s3cret\"", "password = \"\"", "anycast.bgp.peers[0].password"),
    ("password = \"s3cret\"", "password_file = \"/nowhere\"", "anycast.bgp.peers[0].password_file"),
    ("fail_after_ms = \"1s\"", "without_address = \"maybe\"", "anycast.without_address"),
    ("interval_ms = 100", "interval_ms = 1", "anycast.bgp.peers[0].bfd.interval_ms"),
    ("protocol = \"starling\"", "protocol = \"a b\"", "anycast.bird.protocol"),
    ("protocol = \"starling\"", "bfd = true", "anycast.bird.bfd"),
    ("protocol = \"starling\"", "via_v4 = \"10.0.0.2\"", "anycast.bird.via_v6"),
    ("protocol = \"starling\"", "via_v6 = \"2001:db8:1::2\"", "anycast.bird.via_v4"),
    ("next_hop_v6 = \"2001:db8:1::2\"\n", "", "anycast.exabgp.next_hop_v6"),
    ("[anycast.exabgp]\nasn = 64512", "[anycast.exabgp]", "anycast.exabgp.asn"),
    ("every_ms = 50", "every_ms = 0", "anycast.ask.every_ms"),
    ("silence_ms = 300", "silence_ms = 50", "anycast.ask.silence_ms"),
    ("listen = [\"127.0.0.1:5353\"]", "listen = [\"127.0.0.1\"]", "dns.listen[0]"),
    ("udp_bytes_max = 1232", "udp_bytes_max = 100", "dns.udp_bytes_max"),
    ("client_bits_v4 = 24", "client_bits_v4 = 33", "dns.client_bits_v4"),
    ("burst = 2000", "burst = 0", "dns.rate.burst"),
    ("idle_timeout_ms = 10000", "idle_timeout_ms = 0", "dns.tcp.idle_timeout_ms"),
    (ZONE, "", "dns.zones"),
    ("name = \"cdn.example.\"", "name = \"..\"", "dns.zones[0].name"),
    ("names = [\"www\", \"*\"]", "names = [\"www.other.example.\"]", "dns.zones[0].names[0]"),
    ("names = [\"www\", \"*\"]", "names = [\"ns1\"]", "dns.zones[0].names[0]"),
    (", addresses = [\"192.0.2.53\"]", "", "dns.zones[0].nameservers[0].addresses"),
    ("ns1.cdn.example.", "ns1", "dns.zones[0].nameservers[0].name"),
    ("ttl_s = 20", "ttl_s = 4294967295", "dns.zones[0].ttl_s"),
    ("\"www.other.example.\"", "\"www.cdn.example.\"", "dns.zones[0].fallback"),
    ("pops_max = 1", "pops_max = 0", "dns.zones[0].pops_max"),
    ("type = \"MX\"", "type = \"SOA\"", "dns.zones[0].records[0].type"),
    ("10 mail.example.com.", "mail.example.com.", "dns.zones[0].records[0].value"),
    ("alpn = [\"h2\"]", "alpn = [\"\"]", "dns.zones[0].alpn"),
    ("10.1.0.0/16", "10.1.0.0/25", "anycast.pops"),
    ("low_percent = 60", "settle_ms = 0", "anycast.load.settle_ms"),
    ("\"10.0.0.1\"", "'ff02::1'", "anycast.bgp.peers[0].address"),
    ("hold_s = 9", "local = '2001:db8::9'", "anycast.bgp.peers[0].local"),
    ("hold_s = 9", "retry_min_ms = '20s'", "anycast.bgp.peers[0].retry_min_ms"),
    ("interval_ms = 100", "multiplier = 0", "anycast.bgp.peers[0].bfd.multiplier"),
    ("protocol = \"starling\"", "protocol = '4x'", "anycast.bird.protocol"),
    ("asn = 64512\nprotocol", "asn = 65535\nprotocol", "anycast.bird.asn"),
    ("/run/bird/starling.conf", "/", "anycast.bird.file"),
    ("udp_bytes_max = 1232", "udp_bytes_max = 1453", "dns.udp_bytes_max"),
    ("idle_timeout_ms = 10000", "connections_max = 0", "dns.tcp.connections_max"),
];

#[test]
fn without_providers_a_pop_needs_levels_to_shed_with() {
    let provider = "[[anycast.providers]]\nname = \"transit-a\"\nlevels = [\"64500:101\"]\n";
    let good = GOOD.replace(provider, "").replace("provider = \"transit-a\"", "");
    parsed(&good).unwrap();
    for (from, to) in [
        ("prepends_max = 3", "prepends_max = 0\nmed_step = 0"),
        ("[\"64512:71\"]\nlevel_attributes = true", "[]\nlevel_attributes = false"),
    ] {
        assert_eq!(parsed(&good.replace(from, to)).expect_err(to).problems[0].key, "anycast.med_step");
    }
}

#[test]
fn each_mistake_is_refused_by_its_key() {
    parsed(GOOD).unwrap();
    for (from, to, key) in MISTAKES {
        assert_eq!(GOOD.matches(from).count(), 1, "{from:?}");
        let error = parsed(&GOOD.replace(from, to)).expect_err(key);
        let is_named = |problem: &Problem| problem.key == *key && matches!(problem.place, Place::File { .. });
        assert!(error.problems.iter().any(is_named), "{key}: {error}");
    }
}

#[test]
fn routers_differ_in_address_or_without_bfd_in_port() {
    let bgp = |peers: &str| {
        format!(
            "{SHOP}[anycast]\nprefixes = '192.0.2.0/24'\n[anycast.bgp]\nasn = 1\nrouter_id = '10.0.0.2'\n{peers}"
        )
    };
    let two = |second| bgp(&("[[anycast.bgp.peers]]\naddress = '10.0.0.1'\nasn = 2\n".repeat(2) + second));
    assert!(problems(&bgp(""))[0].contains("anycast.bgp.peers: there is no router"));
    parsed(&two("port = 1790")).unwrap();
    for second in ["", "port = 1790\nbfd = {}"] {
        assert!(problems(&two(second))[0].contains("anycast.bgp.peers[1].address"), "{second}");
    }
}

#[test]
fn no_output_repeats_a_password() {
    assert!(!format!("{:?}", parsed(GOOD).unwrap()).contains("s3cret"));
    for wrong in ["1234", "-1234", "1234.5", &format!("'{}'", "1234".repeat(21))] {
        let found = problems(&GOOD.replace("\"s3cret\"", wrong)).concat();
        assert!(found.contains("peers[0].password") && !found.contains("1234"), "{found}");
    }
}

#[test]
fn announcers_and_dns_take_units_flags_and_variables() {
    let text = GOOD.replace("hold_s = 9", "hold_s = '1m'").replace("= 1232", "= '1KiB'");
    let sources =
        sources("--set dns.tcp.idle_timeout_ms=5s", &[("STARLING_ANYCAST_BGP_ROUTER_ID", "10.0.0.3")]);
    let config = parse("site.toml", &text, &sources).unwrap();
    let (bgp, dns) = (config.anycast.unwrap().bgp.unwrap(), config.dns.unwrap().server);
    assert_eq!((bgp.peers[0].hold_s, bgp.router_id.octets()), (60, [10, 0, 0, 3]));
    assert_eq!((dns.udp_bytes_max, dns.tcp.idle_timeout_ms), (1024, 5_000));
}

#[test]
fn a_variable_does_not_turn_routing_on() {
    let variables = [("STARLING_ANYCAST_CAPACITY", "7"), ("STARLING_DNS_NSID", "true")];
    let config = parse("site.toml", SHOP, &sources("", &variables)).unwrap();
    assert!(config.anycast.is_none() && config.dns.is_none());
    assert_eq!(config.notes.concat().matches("sets nothing").count(), 2);
    let config = parse("site.toml", SHOP, &sources("--set anycast.med=1", &variables)).unwrap();
    assert_eq!(config.capacity.units, 7);
}
