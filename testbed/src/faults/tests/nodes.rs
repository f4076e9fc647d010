//! Tests of node selectors and of the checks for supported faults.

use crate::{
    cluster::{Node, Origin, Process, State},
    faults::{Fault, Nodes, inflict::is_possible},
    topology::{Pop, Topology},
};

/// Three nodes in two PoPs of two regions; `nyc-1` was killed.
fn state(netns: bool, faulty: bool) -> State {
    let address = "127.0.0.1:1".parse().unwrap();
    let pop = |name: &str, region: &str, nodes| Pop {
        name: name.to_owned(),
        region: region.to_owned(),
        nodes,
        binary: None,
    };
    let topology = Topology {
        name: "test".to_owned(),
        title: "a test".to_owned(),
        origin: crate::topology::OriginPlace::default(),
        pops: vec![pop("lon", "eu", 2), pop("nyc", "us", 1)],
        paths: Vec::new(),
        default_path: crate::topology::Quality::default(),
        anycast: None,
        joined: false,
        spares: Vec::new(),
        node: toml::Table::new(),
    };
    let nodes = topology.nodes().map(|(name, pop)| Node {
        is_first: false,
        is_cache: false,
        process: (name != "nyc-1").then_some(Process { pid: 0, began: 0 }),
        name,
        region: pop.region.clone(),
        pop: pop.name.clone(),
        http: address,
        admin: address,
        mesh: address,
        dir: "/nowhere".into(),
        namespace: None,
        binary: None,
    });
    let net = netns.then(|| crate::net::State {
        prefix: "t".to_owned(),
        namespaces: Vec::new(),
        wan: Process { pid: 0, began: 0 },
        wan_socket: "/nowhere".into(),
        routers: Default::default(),
        anycast: None,
    });
    State {
        nodes: nodes.collect(),
        topology: topology.clone(),
        node_binary: "/nowhere".into(),
        former_binary: None,
        netns,
        faulty,
        log_level: "info".to_owned(),
        token: None,
        origin: Origin { address, namespace: None, process: None },
        net,
    }
}

fn resolve_locally(text: &str) -> Result<Vec<String>, String> {
    let nodes = Nodes(text.to_owned());
    let found: anyhow::Result<Vec<Vec<String>>> =
        nodes.parts().map(|part| part.resolve_locally(&state(false, false))).collect();
    found.map(|found| found.concat()).map_err(|error| error.to_string())
}

#[test]
fn a_name_is_a_node_a_pop_or_a_region() {
    let cases: [(&str, &[&str]); 7] = [
        ("lon-1", &["lon-1"]),
        ("lon", &["lon-1", "lon-2"]),
        ("us", &["nyc-1"]),
        ("eu+us", &["lon-1", "lon-2", "nyc-1"]),
        ("all", &["lon-1", "lon-2", "nyc-1"]),
        ("killed", &["nyc-1"]),
        ("killed+lon-2", &["nyc-1", "lon-2"]),
    ];
    for (text, meant) in cases {
        assert_eq!(resolve_locally(text).unwrap(), meant, "{text}");
    }
    let unknown = resolve_locally("lon-3").unwrap_err();
    for part in ["\"lon-3\"", "lon-1, lon-2, nyc-1", "lon, nyc", "eu, us"] {
        assert!(unknown.contains(part), "{unknown}");
    }
    assert!(
        resolve_locally("leader:asia").unwrap_err().contains("\"asia\" is not a region; there are eu, us")
    );
}

#[test]
fn a_capability_that_a_testbed_lacks_is_reported() {
    let why = |netns, faulty, text: &str| {
        let possible = is_possible(&state(netns, faulty), &text.parse::<Fault>().unwrap());
        possible.err().map(|error| error.to_string()).unwrap_or_default()
    };
    let always = ["kill all", "restart leader:eu", "keep-disk random", "origin dead", "heal", "start killed"];
    for text in always {
        assert_eq!(why(false, false, text), "", "{text}");
    }
    for text in ["freeze lon-1", "cut eu from us", "link lon nyc loss 5%", "flap lon nyc"] {
        assert!(why(false, true, text).contains("--netns"), "{text}");
        assert_eq!(why(true, false, text), "", "{text}");
    }
    for text in ["power-cut lon", "clock lon +1h", "disk lon full"] {
        assert!(why(true, false, text).contains("--faulty"), "{text}");
        assert_eq!(why(false, true, text), "", "{text}");
    }
    assert!(why(true, true, "link lon par loss 5%").contains("\"par\" is not a PoP; there are lon, nyc"));
    assert!(why(true, true, "cut eu from asia").contains("\"asia\""));
    assert!(why(true, true, "kill shields:asia").contains("\"asia\""));
}
