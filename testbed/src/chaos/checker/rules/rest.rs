//! The rules for a mesh without faults.

use crate::chaos::{
    checker::findings::Findings,
    history::{Event, Fact},
};

/// The budget of an idle node in a second: a fixed part, and a part for each other node. A leader uses most of it.
const CALLS: (u64, u64) = (8, 5);
const BYTES: (u64, u64) = (2_000, 1_000);

/// **Healed.** After healing, every node has the report of every PoP, and no problem remains.
///
/// **Idle.** Without requests and commands, a node stays within [`CALLS`] and [`BYTES`].
pub fn at_rest(events: &[Event], findings: &mut Findings) {
    for event in events {
        let Event::Observed { node, at_us, fact } = event else { continue };
        match fact {
            Fact::Healed { problems, silent_pops } => {
                if !silent_pops.is_empty() {
                    findings.add("healed", *at_us, || {
                        format!("{node} has no report of {}", silent_pops.join(", "))
                    });
                }
                for problem in problems {
                    findings.add("healed", *at_us, || format!("{node} still reports that {problem}"));
                }
            }
            Fact::Idle { nodes, calls, bytes } => {
                for (unit, used, (fixed, each)) in [("calls", calls, CALLS), ("bytes", bytes, BYTES)] {
                    let budget = fixed + each * nodes.saturating_sub(1);
                    if *used > budget {
                        findings.add("idle", *at_us, || {
                            format!(
                                "{node} uses {used} {unit} a second, and may use {budget} among {nodes} nodes"
                            )
                        });
                    }
                }
            }
            _ => {}
        }
    }
}
