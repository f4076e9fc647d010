//! One process of a node, and the decisions that follow from a check-in.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use starling_proto::{NodeId, UnixMs};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Run {
    pub node: NodeId,
    /// The time of its start and a random number, which tell the processes of one key apart.
    pub id: (UnixMs, u32),
    /// The mesh address that it advertises.
    pub address: SocketAddr,
    pub phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Phase {
    /// It has not spoken for its key yet.
    Checking,
    Active,
    /// It stays out of the mesh until it ends. Otherwise a copy with old data would take over during a reboot of the original.
    Withdrawn,
}

/// What another member found out about a key.
#[derive(Serialize, Deserialize)]
pub(super) struct Witness {
    /// That member's own ticket.
    pub ticket: String,
    /// The address from which the request came.
    pub seen_as: IpAddr,
    /// The processes that answered, each with the address at which it did.
    pub runs: Vec<(SocketAddr, Run)>,
}

impl Run {
    /// The next phase, given the other live processes with this key. One that is active stays, or else the earliest.
    pub fn next_phase(&self, others: &[Self]) -> Phase {
        let rank = |run: &Self| (run.phase != Phase::Active, run.id);
        let best = others.iter().filter(|other| other.phase != Phase::Withdrawn).map(rank).min();
        match best {
            Some(best) if best < rank(self) => Phase::Withdrawn,
            None if self.phase == Phase::Checking => Phase::Active,
            // A later process that is checking may have missed this one, so this one waits for its result.
            _ => self.phase,
        }
    }

    /// The address at which the witnesses reach this process, if any does. One outside a NAT counts more than `local`, which
    /// only neighbours may reach, and which replaces such an address only if the machine has moved.
    pub fn proved_address(&self, witnesses: &[Witness], local: IpAddr, has_moved: bool) -> Option<IpAddr> {
        let current = self.address.ip();
        let reaches = |witness: &Witness, ip: &IpAddr| {
            witness.runs.iter().any(|(at, run)| at.ip() == *ip && run.id == self.id)
        };
        let proved =
            witnesses.iter().filter_map(|one| [current, one.seen_as].into_iter().find(|ip| reaches(one, ip)));
        proved
            .filter(|ip| *ip != local || *ip == current || has_moved)
            .min_by_key(|ip| (*ip == local, *ip != current))
    }
}

#[cfg(test)]
mod tests {
    use super::{Phase::*, *};

    fn ip(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    fn run(started_ms: u64, phase: Phase) -> Run {
        Run { node: NodeId::from_bytes([1; 32]), id: (started_ms, 0), address: (ip(1), 7000).into(), phase }
    }

    #[test]
    fn of_two_processes_with_one_key_at_most_one_is_active() {
        for (before, after) in [
            ([Checking, Checking], [Checking, Withdrawn]),
            ([Checking, Withdrawn], [Active, Withdrawn]),
            ([Checking, Active], [Withdrawn, Active]),
            ([Active, Checking], [Active, Withdrawn]),
            ([Active, Active], [Active, Withdrawn]),
            ([Withdrawn, Checking], [Withdrawn, Active]),
        ] {
            let (earlier, later) = (run(1, before[0]), run(2, before[1]));
            assert_eq!([earlier.next_phase(&[later]), later.next_phase(&[earlier])], after);
        }
    }

    #[test]
    fn an_address_changes_only_for_one_that_works_better() {
        let own = run(1, Active);
        let witness = |seen_as, reached: &[u8]| Witness {
            ticket: String::new(),
            seen_as: ip(seen_as),
            runs: reached.iter().map(|at| ((ip(*at), 7000).into(), own)).collect(),
        };
        let proved = |witnesses: &[Witness], has_moved| own.proved_address(witnesses, ip(9), has_moved);
        assert_eq!(proved(&[witness(2, &[1, 2])], false), Some(ip(1)));
        assert_eq!(proved(&[witness(2, &[])], false), None, "the gateway only lets traffic out");
        assert_eq!(proved(&[witness(9, &[9]), witness(2, &[2])], true), Some(ip(2)));
        assert_eq!(proved(&[witness(9, &[9])], false), None, "a neighbour cannot see the NAT");
        assert_eq!(proved(&[witness(9, &[9])], true), Some(ip(9)));
    }

    /// Later releases must read this.
    #[test]
    fn a_check_in_keeps_its_form() {
        let node = NodeId::from_bytes([1; 32]);
        let run =
            serde_json::json!({ "node": node, "id": [1, 0], "address": "192.0.2.1:7000", "phase": "active" });
        let answer =
            serde_json::json!({ "ticket": "", "seen_as": "192.0.2.2", "runs": [["192.0.2.1:7000", run]] });
        assert_eq!(serde_json::from_value::<Witness>(answer).unwrap().runs[0].1.phase, Active);
    }
}
