//! Tests of topology validation.

use std::{fs, path::Path};

use super::{HOME, Quality, Topology};

const TWO: &str = r#"
title = "Two"
paths = [{ between = ["lon", "nyc"], delay_ms = 35, rate_mbit = 200 }]
[[pops]]
name = "lon"
region = "eu"
nodes = 2
[[pops]]
name = "nyc"
region = "us"
nodes = 1
"#;

/// The error for [`TWO`] with one replacement.
#[track_caller]
fn refusal(from: &str, to: &str) -> String {
    let text = TWO.replacen(from, to, 1);
    assert_ne!(text, TWO, "{from:?} is in it");
    match Topology::parse(&text) {
        Ok(topology) => panic!("{topology:?} was taken"),
        Err(error) => format!("{error:#}"),
    }
}

#[test]
fn every_file_of_the_repository_loads() {
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(HOME);
    let mut names = Vec::new();
    for entry in fs::read_dir(&home).expect("the directory is there").flatten() {
        let path = entry.path();
        let topology =
            Topology::load(&path.display().to_string()).unwrap_or_else(|error| panic!("{error:#}"));
        let config = topology.node_config("http://127.0.0.1:1", None).expect("it can be written");
        assert!(config.contains("http://127.0.0.1:1") && !config.contains("{ORIGIN}"), "{config}");
        let stem = path.file_stem().expect("it has a name").to_string_lossy().into_owned();
        assert_eq!(topology.name, stem);
        let by_name = Topology::load(&stem).unwrap_or_else(|error| panic!("{error:#}"));
        assert_eq!(by_name, topology);
        names.push((stem, topology.nodes().count(), topology.pops.len(), topology.regions().len()));
    }
    names.sort();
    let expected = [
        ("anycast", 5, 3, 1),
        ("hundred-nodes", 100, 20, 4),
        ("laptop", 3, 1, 1),
        ("thirty-nodes", 30, 9, 3),
        ("three-regions", 9, 4, 3),
        ("two-regions", 6, 3, 2),
    ];
    assert_eq!(names, expected.map(|(name, nodes, pops, regions)| (name.to_owned(), nodes, pops, regions)));
}

#[test]
fn every_region_of_the_repository_survives_the_loss_of_a_node_and_every_link_is_named() {
    for name in ["anycast", "laptop", "three-regions", "thirty-nodes"] {
        let topology = Topology::load(name).expect("it loads");
        for (region, nodes) in topology.regions() {
            assert!(nodes >= 3, "{region} of {name}");
        }
        for one in &topology.pops {
            for other in topology.pops.iter().filter(|other| other.name != one.name) {
                let quality = topology.quality(&one.name, &other.name);
                assert!(quality.delay_ms > 0.0, "{} {} of {name}", one.name, other.name);
                assert_eq!(quality, topology.quality(&other.name, &one.name));
            }
        }
    }
}

#[test]
fn a_topology_places_each_node() {
    let topology = Topology::parse(TWO).expect("it makes sense");
    let nodes: Vec<(String, &str)> =
        topology.nodes().map(|(name, pop)| (name, pop.region.as_str())).collect();
    assert_eq!(nodes, [("lon-1", "eu"), ("lon-2", "eu"), ("nyc-1", "us")].map(|(n, r)| (n.to_owned(), r)));
    assert_eq!(topology.regions(), [("eu", 2), ("us", 1)]);
    let link = Quality { delay_ms: 35.0, rate_mbit: 200.0, ..Quality::default() };
    assert_eq!(topology.quality("nyc", "lon"), link);
    assert_eq!(topology.quality("lon", "lon"), Quality::default());
}

#[test]
fn names_that_nodes_accept_are_accepted() {
    assert!(["EU", "us_east.1"].into_iter().all(|name| super::check::check_name(name).is_ok()));
    assert!(["..", "-a", "a/b"].into_iter().all(|name| super::check::check_name(name).is_err()));
}

#[test]
fn an_invalid_topology_is_reported_with_its_field() {
    let cases = [
        (r#"["lon", "nyc"]"#, r#"["lon", "nyx"]"#, vec!["paths[0].between", "\"nyx\"", "lon, nyc"]),
        (r#"["lon", "nyc"]"#, r#"["lon", "lon"]"#, vec!["paths[0].between"]),
        (r#"name = "nyc""#, r#"name = "lon""#, vec!["pops[1].name", "two PoPs \"lon\""]),
        (r#"name = "nyc""#, r#"name = "eu""#, vec!["pops.region", "\"eu\""]),
        (r#"name = "nyc""#, r#"name = "lon-2""#, vec!["pops.name", "\"lon-2\""]),
        (r#"name = "nyc""#, r#"name = "all""#, vec!["pops[1]", "\"all\""]),
        (r#"name = "nyc""#, r#"name = "New York""#, vec!["pops[1]", "New York"]),
        ("nodes = 1", "nodes = 0", vec!["pops[1].nodes"]),
        ("nodes = 1", "nodes = 1000", vec!["pops.nodes", "1002"]),
        ("delay_ms", "delay", vec!["delay"]),
        ("rate_mbit = 200", "rate_mbit = -1", vec!["paths[0]", "rate_mbit"]),
        ("rate_mbit = 200", "loss_percent = 101", vec!["paths[0]", "loss_percent"]),
        ("title", "default_path = { dely_ms = 1 }\ntitle", vec!["dely_ms"]),
        ("title", "origin = { pop = \"sin\" }\ntitle", vec!["origin.pop", "\"sin\""]),
        ("title", "name = \"two\"\ntitle", vec!["`name`"]),
        ("title", "colour = \"red\"\ntitle", vec!["colour"]),
        ("title", "node = { node = { http = \"127.0.0.1:80\" } }\ntitle", vec!["node.node.http"]),
    ];
    for (from, to, words) in cases {
        let told = refusal(from, to);
        for word in words {
            assert!(told.contains(word), "{to:?}: {told:?} does not say {word:?}");
        }
    }
    let twice = TWO.replace("paths = [", "paths = [{ between = [\"nyc\", \"lon\"] }, ");
    let told = format!("{:#}", Topology::parse(&twice).expect_err("it is named twice"));
    assert!(told.contains("paths[1].between"), "{told}");
}

const ANYCAST: &str = r#"
[anycast]
asn = 64512
prefixes = ["198.18.0.0/27", "198.18.0.32/27", "2001:db8::/48"]
[[anycast.providers]]
name = "transit"
asn = 64601
prefers = ["nyc", "lon"]
"#;

#[test]
fn invalid_anycast_settings_are_reported_with_their_field() {
    let text = format!("{TWO}{ANYCAST}");
    let anycast = Topology::parse(&text).expect("it makes sense").anycast.expect("it is there");
    let vips: Vec<String> = anycast.prefixes.iter().map(|prefix| prefix.vip().to_string()).collect();
    assert_eq!(vips, ["198.18.0.1", "198.18.0.33", "2001:db8::1"]);
    let cases = [
        ("asn = 64512", "asn = 64601", vec!["providers[0].asn", "64601 is taken"]),
        ("asn = 64512", "asn = 65535", vec!["anycast.asn", "65534"]),
        ("asn = 64512", "asn = 64512\nbfd_ms = 5", vec!["anycast.bfd_ms", "5 is not"]),
        ("\"198.18.0.32/27\"", "\"198.18.0.0/24\"", vec!["prefixes[1]", "overlaps 198.18.0.0/27"]),
        ("\"198.18.0.32/27\"", "\"198.18.0.33/27\"", vec!["198.18.0.33/27", "beyond its length"]),
        ("\"198.18.0.32/27\"", "\"10.7.0.0/27\"", vec!["prefixes[1]", "10.0.0.0/8"]),
        ("\"198.18.0.32/27\"", "\"fd01:7::/48\"", vec!["prefixes[1]", "fd01::/16"]),
        ("\"198.18.0.32/27\"", "\"2001:db8::\"", vec!["2001:db8::", "not a prefix"]),
        ("name = \"transit\"", "name = \"lon\"", vec!["providers[0].name", "\"lon\" is taken"]),
        ("\"nyc\", \"lon\"]\n", "\"nyc\"]\n", vec!["providers[0].prefers", "lon, nyc"]),
        ("[anycast]", "[node.anycast]\nprefixes = []\n[anycast]", vec!["node.anycast.prefixes"]),
    ];
    for (from, to, words) in cases {
        let wrong = match text.rsplit_once(from) {
            Some((before, after)) => format!("{before}{to}{after}"),
            None => panic!("{from:?} is in it"),
        };
        let told = format!("{:#}", Topology::parse(&wrong).expect_err(to));
        for word in words {
            assert!(told.contains(word), "{to:?}: {told:?} does not say {word:?}");
        }
    }
}

#[test]
fn the_testbeds_anycast_settings_are_added_to_those_of_the_topology() {
    let text = format!("{TWO}{ANYCAST}\n[node.anycast]\ncapacity = 7\ndrain.step_ms = 1\n");
    let topology = Topology::parse(&text).expect("it makes sense");
    let own: toml::Table = "asn = 1\n[drain]\ncommunity = \"1:900\"".parse().expect("it is TOML");
    let config = topology.node_config("http://127.0.0.1:1", Some(own)).expect("it can be written");
    let config: toml::Table = config.parse().expect("it is TOML");
    let wanted: toml::Table =
        "[anycast]\ncapacity = 7\nasn = 1\n[anycast.drain]\nstep_ms = 1\ncommunity = \"1:900\""
            .parse()
            .expect("TOML");
    assert_eq!(config, wanted);
    // Without routers there is nobody to announce anything to.
    assert_eq!(topology.node_config("http://127.0.0.1:1", None).expect("it can be written"), "");
}

#[test]
fn a_refusal_names_the_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("broken.toml");
    fs::write(&file, TWO.replace("nodes = 1", "nodes = 0")).expect("it can be written");
    let told = format!("{:#}", Topology::load(&file.display().to_string()).expect_err("it is invalid"));
    assert!(told.contains("broken.toml") && told.contains("pops[1].nodes"), "{told}");
    let told = format!("{:#}", Topology::load("no-such").expect_err("it is not there"));
    assert!(told.contains("no-such") && told.contains("laptop"), "{told}");
}

#[test]
fn a_topology_is_the_same_after_it_was_kept() {
    let topology = Topology::load("three-regions").expect("it loads");
    let text = serde_json::to_string(&topology).expect("it becomes JSON");
    assert_eq!(serde_json::from_str::<Topology>(&text).expect("it comes back"), topology);
}
