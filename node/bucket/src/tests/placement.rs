//! Which nodes hold a block.

use super::{BlockId, Topology, member};

fn mesh() -> Topology {
    let places = [("eu", "lon"), ("eu", "ams"), ("us", "nyc")].into_iter().cycle();
    Topology {
        live: (0..9).zip(places).map(|(n, (region, pop))| member(n, region, pop)).collect(),
        ..Topology::default()
    }
}

fn holders(topology: &Topology, block: u32, excluded: &[usize]) -> Vec<usize> {
    let mut chosen = Vec::new();
    for _ in 0..3 {
        chosen.extend(topology.next(&BlockId::of(&block.to_le_bytes()), &chosen, excluded));
    }
    chosen
}

#[test]
fn copies_spread_over_regions_then_pops_and_a_lost_node_moves_only_its_own() {
    let (mesh, mut load) = (mesh(), [0; 9]);
    for block in 0..900 {
        let (all, without) = (holders(&mesh, block, &[]), holders(&mesh, block, &[4]));
        assert_ne!(mesh.live[all[0]].region, mesh.live[all[1]].region);
        assert_eq!((mesh.pops(&all), mesh.pops(&without)), (3, 3));
        assert!(all.iter().all(|node| *node == 4 || without.contains(node)));
        all.iter().for_each(|node| load[*node] += 1);
    }
    assert!(load.iter().all(|blocks| (240..360).contains(blocks)), "{load:?}");
}

#[test]
fn an_outage_does_not_lower_the_promise() {
    let alone = Topology::alone(member(0, "eu", "lon"));
    assert_eq!(alone.required(2), 1);
    assert_eq!(Topology { voters: 3, ..alone.clone() }.required(2), 2);
    assert_eq!(Topology { down: vec![member(1, "eu", "lon")], ..alone }.required(2), 2);
}

#[test]
fn a_majority_acknowledges_and_a_node_that_has_left_does_not_count() {
    assert_eq!([1, 2, 3, 4, 5].map(|copies| mesh().written(copies)), [1..=1, 2..=2, 2..=3, 3..=4, 3..=5]);
    let (alone, other) = (Topology::alone(member(0, "eu", "lon")), vec![member(1, "us", "nyc")]);
    let survivor = Topology { voters: 2, left: other.clone(), ..alone.clone() };
    assert!(survivor.required(3) == 1 && survivor.may_move_home());
    assert!(!Topology { down: other, ..alone }.may_move_home());
}
