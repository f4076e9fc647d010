//! Origin selection. Pure: the origins' state and the random source are arguments.

/// One origin's state, as input to the selection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    /// Lower is asked first.
    pub(super) priority: u32,
    /// The share within a priority. Zero means last resort.
    pub(super) weight: u32,
    /// The result of active checks.
    pub(super) healthy: bool,
    /// Not yet tried for this request, and its circuit lets a request through.
    pub(super) usable: bool,
    /// Requests there now, waiting ones included.
    pub(super) load: usize,
}

/// Picks among the [`eligible`] origins: two draws by weight, and of these the one with less load per weight. `draw(n)` gives a
/// number below `n`.
pub(super) fn choose(candidates: &[Candidate], mut draw: impl FnMut(u64) -> u64) -> Option<usize> {
    let weighted = eligible(candidates)?;
    let total = weighted.iter().map(|(_, weight)| weight).sum();
    let mut pick = || {
        let mut at = draw(total);
        weighted.iter().copied().find(|(_, weight)| {
            let here = at < *weight;
            at = at.saturating_sub(*weight);
            here
        })
    };
    let (first, second) = (pick()?, pick()?);
    // load / weight, compared without division.
    let cost = |a: (usize, u64), b: (usize, u64)| candidates[a.0].load as u128 * u128::from(b.1);
    Some(if cost(second, first) < cost(first, second) { second.0 } else { first.0 })
}

/// Picks the [`eligible`] origin with the best `hash`, by weighted rendezvous hashing. All nodes thus choose the same, and only
/// the clients of an origin that fails move.
pub(super) fn choose_by_hash(candidates: &[Candidate], hash: impl Fn(usize) -> u64) -> Option<usize> {
    let score = |(index, weight): (usize, u64)| weight as f64 / -(hash(index) as f64 / u64::MAX as f64).ln();
    let best = eligible(candidates)?.into_iter().max_by(|a, b| score(*a).total_cmp(&score(*b)))?;
    Some(best.0)
}

/// Leaves only the origin that has an object, or else those that have not failed to send it. If all have, it leaves the one whose
/// failure is the oldest.
pub(super) fn narrow(candidates: &mut [Candidate], holder: Option<usize>, avoided: &[usize]) {
    let is_untried = |index: usize| candidates[index].usable && !avoided.contains(&index);
    let only = if (0..candidates.len()).any(is_untried) {
        holder.filter(|index| is_untried(*index) && candidates[*index].healthy)
    } else {
        avoided.iter().copied().find(|index| candidates[*index].usable)
    };
    for (index, candidate) in candidates.iter_mut().enumerate() {
        candidate.usable &= only.map_or(!avoided.contains(&index), |only| only == index);
    }
}

/// The usable origins of the lowest priority that has a healthy one, with their weights. When no usable origin is healthy, health
/// is ignored: the checks may be what is broken, and a refusal would be certain harm.
fn eligible(candidates: &[Candidate]) -> Option<Vec<(usize, u64)>> {
    let any_healthy = candidates.iter().any(|c| c.usable && c.healthy);
    let is_eligible = |c: &Candidate| c.usable && (c.healthy || !any_healthy);
    let priority = candidates.iter().filter(|c| is_eligible(c)).map(|c| c.priority).min()?;
    let group = candidates.iter().enumerate().filter(|(_, c)| is_eligible(c) && c.priority == priority);
    let positive: Vec<_> =
        group.clone().filter(|(_, c)| c.weight > 0).map(|(i, c)| (i, u64::from(c.weight))).collect();
    Some(if positive.is_empty() { group.map(|(i, _)| (i, 1)).collect() } else { positive })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(priority: u32, weight: u32) -> Candidate {
        Candidate { priority, weight, healthy: true, usable: true, load: 0 }
    }

    /// Draws 0, step, 2 step, ... modulo n: every value equally often.
    fn turns(step: u64) -> impl FnMut(u64) -> u64 {
        let mut at = 0;
        move |n| {
            at += step;
            at % n
        }
    }

    #[test]
    fn the_lowest_priority_with_a_healthy_member_is_asked() {
        let mut all = [candidate(1, 1), candidate(0, 1)];
        assert_eq!(choose(&all, turns(1)), Some(1));
        all[1].healthy = false;
        assert_eq!(choose(&all, turns(1)), Some(0));
    }

    #[test]
    fn when_none_is_healthy_the_lowest_priority_is_asked_anyhow() {
        let mut all = [candidate(1, 1), candidate(0, 1)];
        all.iter_mut().for_each(|c| c.healthy = false);
        assert_eq!(choose(&all, turns(1)), Some(1));
        all[1].usable = false;
        assert_eq!(choose(&all, turns(1)), Some(0));
        all[0].usable = false;
        assert_eq!(choose(&all, turns(1)), None);
    }

    #[test]
    fn weight_is_the_share_when_load_per_weight_is_equal() {
        let all = [candidate(0, 3), candidate(0, 1), candidate(0, 0)];
        let mut seed = 1_u64;
        let mut draw = |n| {
            seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (seed >> 33) % n
        };
        let mut counts = [0; 3];
        for _ in 0..400 {
            counts[choose(&all, &mut draw).expect("a usable origin")] += 1;
        }
        assert_eq!(counts[2], 0);
        assert!(counts[0] > 2 * counts[1] && counts[1] > 0, "{counts:?}");
    }

    #[test]
    fn of_two_drawn_the_less_loaded_is_asked() {
        let mut all = [candidate(0, 1), candidate(0, 1)];
        all[0].load = 5;
        assert_eq!(choose(&all, turns(1)), Some(1));
        all[0].weight = 10;
        all[1].load = 1;
        assert_eq!(choose(&all, turns(5)), Some(0), "five of ten is less than one of one");
    }

    #[test]
    fn further_bytes_come_from_the_holder_until_it_fails() {
        for (avoided, chosen) in [(&[][..], 2), (&[2], 0), (&[2, 0], 1), (&[1, 2, 0], 1)] {
            let mut all = [candidate(0, 1), candidate(1, 1), candidate(2, 1)];
            narrow(&mut all, Some(2), avoided);
            assert_eq!(choose(&all, turns(1)), Some(chosen), "{avoided:?}");
        }
    }

    #[test]
    fn sticky_clients_follow_the_weights_and_move_only_from_a_failed_origin() {
        let mut all = [candidate(0, 1), candidate(0, 1), candidate(0, 2)];
        let place = |all: &[Candidate], client: u32| {
            choose_by_hash(all, |index| xxhash_rust::xxh3::xxh3_64(format!("{client} {index}").as_bytes()))
        };
        let before = Vec::from_iter((0..1_000).map(|client| place(&all, client)));
        let at_heavy = before.iter().filter(|origin| **origin == Some(2)).count();
        assert!((450..550).contains(&at_heavy), "{at_heavy}");

        all[0].healthy = false;
        for (client, before) in (0..).zip(before) {
            assert_eq!(place(&all, client) == before, before != Some(0));
        }
    }

    #[test]
    fn a_weight_of_zero_is_the_last_resort_of_its_group() {
        assert_eq!(choose(&[candidate(0, 0)], turns(1)), Some(0));
    }
}
