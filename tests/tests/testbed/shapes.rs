//! The ordinary events of small meshes.

use std::collections::BTreeSet;

use starling_testbed::{chaos::run::ItemKind, cluster::Cluster};

use super::*;

#[tokio::test]
async fn chaos_exercises_every_kind_of_record() {
    let bed = Testbed::new(11_900);
    bed.up("laptop").await;
    let admin = Cluster::attach(&bed.dir()).and_then(|cluster| cluster.any_admin()).expect("a node runs");
    let records: Value = admin.get("/v1/records").await.expect("it lists its records");
    let kinds = records["kinds"].as_array().expect("there are kinds");
    let mut names: BTreeSet<&str> = kinds.iter().filter_map(|kind| kind["name"].as_str()).collect();
    // Nodes accept only a provider that answers over trusted HTTPS, and a testbed has none.
    assert!(names.remove("sso"));
    // Only shields that fill their machines' cores add others, which the simulation provides.
    assert!(names.remove("shields"));
    assert_eq!(names, BTreeSet::from_iter(ItemKind::exercised_records()), "each kind needs an `ItemKind`");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn two_nodes_bear_all_events() {
        five_seeds_pass("pair").await;
    }

    #[tokio::test]
    async fn three_nodes_bear_all_events() {
        five_seeds_pass("trio").await;
    }

    #[tokio::test]
    async fn three_regions_bear_all_events() {
        five_seeds_pass("continents").await;
    }

    #[tokio::test]
    async fn three_nodes_with_caches_bear_all_events() {
        five_seeds_pass("autoscaled").await;
    }

    async fn five_seeds_pass(shape: &str) {
        require("namespaces");
        require("nftables");
        let bed = Testbed::new(0);
        let (seed, out) = (sample().to_string(), bed.logs.display().to_string());
        let told =
            bed.done(&["chaos", "--shape", shape, "--seed", &seed, "--runs", "5", "--out", &out]).await;
        assert!(told.contains("5 seeds: 5 passed"), "{told}");
        assert_eq!(bed.processes(), Vec::<String>::new());
    }
}
