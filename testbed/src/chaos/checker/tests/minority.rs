//! The rules that no planted bug of the simulator breaks.

use super::{judge, language::run};
use crate::{
    chaos::history::{Event, Fact},
    faults::Fault,
};

fn broken(faults: &[&str], fact: Fact) -> Vec<String> {
    let happened = |text: &str, at_us| {
        let fault: Fault = text.parse().expect("it is a fault");
        let nodes = fault.nodes().into_iter().map(|nodes| nodes.0.clone()).collect();
        Event::Fault { at_us, done_us: at_us, fault, nodes, error: None }
    };
    let mut events = vec![run(0), happened("settle", 1)];
    events.extend(faults.iter().map(|fault| happened(fault, 2)));
    events.extend([Event::Observed { node: "a".to_owned(), at_us: 3, fact }, happened("settle", 4)]);
    judge(&events).violations.into_iter().map(|violation| violation.rule).collect()
}

#[test]
fn a_single_fault_kills_only_the_node_that_it_hits() {
    let dead = |node: &str| Fact::Dead(vec![node.to_owned()]);
    assert_eq!(broken(&["kill b"], dead("c")), ["alive"]);
    assert_eq!(broken(&["link lon fra loss 5%"], dead("c")), ["alive"]);
    assert!(broken(&["kill b"], dead("b")).is_empty());
    assert!(broken(&["kill b", "pause c"], dead("c")).is_empty());
}

#[test]
fn an_idle_node_keeps_both_budgets() {
    assert!(broken(&[], Fact::Idle { nodes: 3, calls: 10, bytes: 1_000 }).is_empty());
    assert_eq!(broken(&[], Fact::Idle { nodes: 3, calls: 100, bytes: 1_000 }), ["idle"]);
    assert_eq!(broken(&[], Fact::Idle { nodes: 3, calls: 10, bytes: 100_000 }), ["idle"]);
}
