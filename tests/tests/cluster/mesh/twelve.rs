//! Twelve processes in two regions and four PoPs: all know all, each PoP has a ring of its own.

use starling_tests::{Mesh, Site, starling};

const POPS: [(&str, &str); 4] = [("eu", "lon"), ("eu", "par"), ("us", "nyc"), ("us", "sfo")];

/// Checks a mesh with three nodes in each of the [`POPS`]. It is costly to start, so `region::everything` lends its own.
pub async fn assert_one_mesh_with_four_rings(mesh: &Mesh) {
    for (region, pop) in POPS {
        let nodes = [format!("{pop}-1"), format!("{pop}-2"), format!("{pop}-3")];
        for name in &nodes {
            let peers = mesh.peers_at(name).await;
            let own = peers.get(name).expect("it knows itself");
            assert_eq!((own.region.as_str(), own.pop.as_str(), own.is_self), (region, pop, true));
            let ids: std::collections::BTreeSet<&str> =
                peers.peers.iter().map(|peer| peer.id.as_str()).collect();
            assert_eq!(ids.len(), 12, "{}", peers.summary());
        }
        the_ring_is_the_same_on(mesh, &nodes, pop).await;
    }
}

async fn the_ring_is_the_same_on(mesh: &Mesh, nodes: &[String], pop: &str) {
    let mut owned = std::collections::BTreeMap::<String, usize>::new();
    for number in 0..30 {
        let url = Site::url(&format!("/1k/{number}"));
        let first = mesh.ring_at(&nodes[0], &url).await;
        assert_eq!(first.pop, pop);
        let members: Vec<&str> = first.nodes.iter().map(|node| node.node.as_str()).collect();
        assert!(
            nodes.iter().all(|name| members.contains(&name.as_str())) && members.len() == 3,
            "{members:?}"
        );
        let shares: f64 = first.nodes.iter().map(|node| node.share_permille).sum();
        assert!((990.0..=1010.0).contains(&shares), "shares sum to {shares}");
        assert_eq!(first.owner.as_ref(), first.replicas.first());
        for name in &nodes[1..] {
            let other = mesh.ring_at(name, &url).await;
            assert_eq!(other.replicas, first.replicas, "{url} at {name} and {}", nodes[0]);
        }
        *owned.entry(first.owner.expect("somebody owns it")).or_default() += 1;
    }
    assert_eq!(owned.len(), 3, "each owns something of thirty: {owned:?}");
    let by_url = mesh.ring_at(&nodes[0], &Site::url("/1k/0")).await;
    let key = by_url.key.as_deref().expect("a URL has a key");
    assert_eq!(mesh.ring_of_key(&nodes[1], key).await.replicas, by_url.replicas, "{key}");
    let output = starling(&["ring", &Site::url("/1k/0"), "--admin", &mesh.node(&nodes[0]).admin_url()]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    assert!(nodes.iter().all(|name| output.stdout.contains(name)), "{}", output.stdout);
}
