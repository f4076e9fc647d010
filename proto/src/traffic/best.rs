//! BGP best path selection.

use std::collections::BTreeMap;

use super::{Attributes, Origin};

/// A route as a router has it in its table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The greater is preferred.
    pub local_preference: u32,
    /// The ASes on the way, nearest first; one that is prepended counts as often as it stands there.
    pub as_path: Vec<u32>,
    /// The lesser is preferred.
    pub origin: Origin,
    /// The lesser is preferred among routes of one neighbour AS; none counts as 0 (RFC 4271 section 9.1.2.2 c).
    pub med: Option<u32>,
    /// Whether it was learned from another AS.
    pub is_external: bool,
    /// The IGP cost to the next hop, such as latency. Lower wins.
    pub igp_cost: u32,
    /// The advertiser's BGP identifier. Lower wins.
    pub router_id: u32,
    /// The advertiser's address, as a number. Lower wins.
    pub peer: u128,
}

impl Route {
    /// A route announced by `asn` with these attributes, as its neighbour in another AS learns it: the local
    /// preference does not cross (RFC 4271 section 5.1.5), and counts as the usual 100.
    pub fn learned(asn: u32, attributes: &Attributes, igp_cost: u32, router_id: u32) -> Self {
        Self {
            local_preference: Attributes::default().local_preference,
            as_path: vec![asn; usize::from(attributes.prepends) + 1],
            origin: attributes.origin,
            med: Some(attributes.med),
            is_external: true,
            igp_cost,
            router_id,
            peer: u128::from(router_id),
        }
    }

    /// The AS that the route was learned from; none when it is of the own AS.
    fn neighbour(&self) -> Option<u32> {
        self.as_path.first().copied()
    }
}

/// Returns the index of the best route (RFC 4271 section 9.1.2.2, after the local preference of section 9.1.1).
///
/// Each step strikes out all routes that another one beats, as the RFC has it, so that the order of the routes
/// decides nothing: comparing by pairs would, since the MEDs of different neighbours do not compare. Of two
/// routes that are equal in everything the first is taken.
pub fn best(routes: &[Route]) -> Option<usize> {
    let mut left: Vec<usize> = (0..routes.len()).collect();
    keep_least(&mut left, routes, |route| u32::MAX - route.local_preference);
    keep_least(&mut left, routes, |route| route.as_path.len());
    keep_least(&mut left, routes, |route| route.origin);
    keep_least_med(&mut left, routes);
    keep_least(&mut left, routes, |route| !route.is_external);
    keep_least(&mut left, routes, |route| route.igp_cost);
    keep_least(&mut left, routes, |route| route.router_id);
    keep_least(&mut left, routes, |route| route.peer);
    left.first().copied()
}

fn keep_least<K: Ord>(left: &mut Vec<usize>, routes: &[Route], key: impl Fn(&Route) -> K) {
    if let Some(least) = left.iter().map(|at| key(&routes[*at])).min() {
        left.retain(|at| key(&routes[*at]) == least);
    }
}

fn keep_least_med(left: &mut Vec<usize>, routes: &[Route]) {
    let mut least: BTreeMap<Option<u32>, u32> = BTreeMap::new();
    for route in left.iter().map(|at| &routes[*at]) {
        let med = route.med.unwrap_or(0);
        least.entry(route.neighbour()).and_modify(|least| *least = med.min(*least)).or_insert(med);
    }
    left.retain(|at| least.get(&routes[*at].neighbour()) == Some(&routes[*at].med.unwrap_or(0)));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn route() -> Route {
        Route {
            local_preference: 100,
            as_path: vec![64_500, 64_999],
            origin: Origin::Igp,
            med: Some(50),
            is_external: true,
            igp_cost: 10,
            router_id: 5,
            peer: 5,
        }
    }

    /// Of two routes, equal before a step, the one better in it wins though it is worse in all that follow.
    #[test]
    fn each_step_outweighs_all_that_follow() {
        let steps: [fn(&mut Route); 8] = [
            |route| route.local_preference += 1,
            |route| route.as_path.truncate(2),
            |route| route.origin = Origin::Igp,
            |route| route.med = Some(0),
            |route| route.is_external = true,
            |route| route.igp_cost = 0,
            |route| route.router_id = 0,
            |route| route.peer = 0,
        ];
        let worst = Route {
            as_path: vec![64_500, 64_999, 64_999],
            origin: Origin::Incomplete,
            is_external: false,
            ..route()
        };
        for at in 0..steps.len() {
            let (mut better, mut worse) = (worst.clone(), worst.clone());
            steps[..=at].iter().for_each(|step| step(&mut better));
            steps.iter().enumerate().filter(|(other, _)| *other != at).for_each(|(_, step)| step(&mut worse));
            assert_eq!(best(&[worse.clone(), better.clone()]), Some(1), "step {at}");
            assert_eq!(best(&[better, worse]), Some(0), "step {at}");
        }
    }

    #[test]
    fn meds_of_different_neighbours_do_not_compare() {
        let cheap = Route { as_path: vec![64_501, 64_999], med: Some(0), igp_cost: 20, ..route() };
        let dear = Route { as_path: vec![64_502, 64_999], med: Some(900), igp_cost: 10, ..route() };
        assert_eq!(best(&[cheap.clone(), dear.clone()]), Some(1), "the cost decides");
        let same = Route { as_path: vec![64_501, 64_999], ..dear };
        assert_eq!(best(&[cheap, same]), Some(0), "of one neighbour the MED decides");
    }

    /// The known trap (RFC 4277 section 4): A beats B by cost, B beats C by cost, C beats A by MED. Comparing by
    /// pairs, the order would decide.
    #[test]
    fn the_order_of_routes_decides_nothing_even_where_pairs_go_in_circles() {
        let a = Route { as_path: vec![1, 9], med: Some(10), igp_cost: 1, router_id: 1, ..route() };
        let b = Route { as_path: vec![2, 9], med: Some(5), igp_cost: 2, router_id: 2, ..route() };
        let c = Route { as_path: vec![1, 9], med: Some(0), igp_cost: 3, router_id: 3, ..route() };
        for order in [[&a, &b, &c], [&a, &c, &b], [&b, &a, &c], [&b, &c, &a], [&c, &a, &b], [&c, &b, &a]] {
            let routes = order.map(Clone::clone);
            assert_eq!(routes[best(&routes).expect("there are routes")], b);
        }
    }

    #[test]
    fn a_route_without_med_counts_as_the_best_med() {
        let none = Route { med: None, igp_cost: 99, ..route() };
        assert_eq!(best(&[route(), none]), Some(1));
        assert_eq!(best(&[]), None);
    }

    #[test]
    fn a_prepend_makes_the_path_longer_and_a_drained_local_preference_does_not_cross() {
        let plain = Attributes { local_preference: 0, ..Attributes::default() };
        let prepended = Attributes { prepends: 1, ..Attributes::default() };
        let routes = [Route::learned(64_999, &prepended, 1, 1), Route::learned(64_999, &plain, 9, 2)];
        assert_eq!(best(&routes), Some(1));
    }

    fn some_route() -> impl Strategy<Value = Route> {
        let numbers = (99..101_u32, 0..3_u32, 0..3_u32, 0..3_u32, 0..4_u128);
        (numbers, 1..3_u32, 1..3_usize, any::<bool>(), 0..3_usize).prop_map(
            |((local_preference, med, igp_cost, router_id, peer), neighbour, length, is_external, origin)| {
                Route {
                    local_preference,
                    as_path: vec![neighbour; length],
                    origin: [Origin::Igp, Origin::Egp, Origin::Incomplete][origin],
                    med: Some(med),
                    is_external,
                    igp_cost,
                    router_id,
                    peer,
                }
            },
        )
    }

    proptest! {
        #[test]
        fn any_order_gives_the_same_best(
            routes in proptest::collection::vec(some_route(), 1..8),
            turn in 0..8_usize,
        ) {
            // Distinct peers guarantee a unique best route.
            let mut routes = routes;
            routes.iter_mut().enumerate().for_each(|(at, route)| route.peer = at as u128);
            let winner = routes[best(&routes).expect("there are routes")].clone();
            let mut turned = routes.clone();
            turned.rotate_left(turn % routes.len());
            prop_assert_eq!(&turned[best(&turned).expect("there are routes")], &winner);
            turned.reverse();
            prop_assert_eq!(&turned[best(&turned).expect("there are routes")], &winner);
        }
    }
}
