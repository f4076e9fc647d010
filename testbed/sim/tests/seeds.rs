//! Runs the simulator as its users do.

use std::{ffi::OsStr, process::Command};

use starling_testbed::cluster::built_binary;

/// Returns whether it passed, and its output.
fn run(program: impl AsRef<OsStr>, arguments: &str) -> (bool, String) {
    let output = Command::new(program).args(arguments.split(' ')).output().expect("it starts");
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

fn simulate(arguments: &str) -> (bool, String) {
    run(built_binary("starling-sim").expect("it is built with its tests"), arguments)
}

#[test]
fn fifty_seeds_break_no_rule() {
    let (has_passed, output) = simulate("--seeds 50 --jobs 1");
    assert!(has_passed && output.contains("50 seeds"), "{output}");
}

#[test]
fn each_written_schedule_holds() {
    let files = std::fs::read_dir("schedules").expect("the directory is there");
    let mut count = 0;
    for file in files.map(|entry| entry.expect("it can be read").path()) {
        let (has_passed, output) = simulate(&format!("--seeds 2 --jobs 1 --schedule {}", file.display()));
        assert!(has_passed, "{output}");
        count += 1;
    }
    assert!(count > 0);
}

#[test]
fn a_new_process_must_await_the_nodes_that_it_has_never_heard() {
    let (has_passed, output) = simulate(
        "--seeds 8 --jobs 1 --schedule schedules/region-returns-far-from-a-node.txt --bug UnheardNodesAreDead",
    );
    assert!(!has_passed && output.contains("has reached only"), "{output}");
}

#[test]
fn a_schedule_fails_at_the_line_that_does_not_hold() {
    let file = format!("{}/wrong-schedule.txt", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&file, "pop eu lon 3\nsettle\nkill lon-1+lon-2\npurge lon-3\n").expect("it is written");
    let (has_passed, output) = simulate(&format!("--seeds 1 --schedule {file}"));
    assert!(!has_passed && output.contains(":4: `purge lon-3`: a purge at lon-3 has failed"), "{output}");
}

#[test]
fn one_seed_gives_one_trace_in_any_process_and_with_its_story() {
    let trace = |seed: u64| {
        let verdict: serde_json::Value =
            serde_json::from_str(&simulate(&format!("--seed {seed} --json")).1).expect("it is JSON");
        verdict["trace"].as_u64().expect("it has a trace")
    };
    let (first, story) = (trace(1), simulate("--seed 1").1);
    assert!(story.contains("== round 1") && story.ends_with(&format!("the trace is {first}\n")), "{story}");
    assert_ne!(first, trace(2));
}

#[test]
fn a_failure_prints_a_shrunk_schedule_that_fails_again() {
    let (has_passed, output) = simulate("--bug RestartForgetsPurges --nodes 2 --jobs 1");
    let again =
        output.lines().find_map(|line| line.strip_prefix("  again: testbed/simulate ")).expect(&output);
    assert!(!has_passed && again.contains("--without"), "{output}");
    let (has_passed, story) = simulate(again);
    let violation = output.lines().next().expect("it comes first");
    assert!(!has_passed && violation.contains("breaks") && story.contains(violation), "{output}\n{story}");
}

#[test]
fn a_pop_follows_its_delegates_and_a_mesh_of_replayed_pops_meets_its_aims() {
    let (has_passed, output) = simulate("--seed 1 --measure --nodes 4 --pop-size 4 --replayed-pops 12");
    assert!(output.contains("from 3 shields to 4"), "{output}");
    assert!(
        has_passed && output.contains("has 52 acknowledgements") && output.contains("8 nodes are lost"),
        "{output}"
    );
}

/// These use the optimised build.
mod long {
    fn simulate(arguments: &str) -> (bool, String) {
        super::run(concat!(env!("CARGO_MANIFEST_DIR"), "/../simulate"), arguments)
    }

    #[test]
    fn two_thousand_seeds_break_no_rule_and_each_thousand_reaches_every_rare_branch() {
        for seeds in ["0..1000", "1000..2000"] {
            let (has_passed, output) = simulate(&format!("--seeds {seeds}"));
            assert!(has_passed, "{output}");
            for branch in [
                "NewEpoch",
                "SupersededGroup",
                "InstalledSnapshot",
                "SkippedEntries",
                "MergedCatalog",
                "WidenedSelector",
                "AppliedInMemory",
                "RepeatedOrphans",
                "DialledSilentPop",
                "LaggingNode",
                "SlowRegion",
                "FollowedDelegates",
                "StoppedFollowing",
                "PopAcknowledgedAsWhole",
                "PulledNotice",
                "NoticeTookDetour",
                "NearerLeader",
                "Starved",
            ] {
                assert!(output.contains(&format!("reached {branch}")), "{branch} is missing:\n{output}");
            }
        }
    }

    #[test]
    fn each_written_schedule_holds_with_a_hundred_seeds() {
        for file in std::fs::read_dir("schedules").expect("the directory is there") {
            let file = file.expect("it can be read").path().canonicalize().expect("it exists");
            let (has_passed, output) = simulate(&format!("--seeds 100 --schedule {}", file.display()));
            assert!(has_passed, "{output}");
        }
    }

    #[test]
    fn a_starved_mesh_forms_only_because_handshakes_are_rationed() {
        let starved = "--seeds 1..2 --keep-going --nodes 40 --pop-size 4 --regions 3 --nodes-per-core 150";
        let (has_passed, output) = simulate(starved);
        assert!(has_passed && output.contains("reached RationedHandshake"), "{output}");
        let (has_passed, output) = simulate(&format!("{starved} --bug HandshakesAreNotRationed"));
        assert!(!has_passed && output.contains("the mesh is not whole"), "{output}");
    }

    #[test]
    fn large_pops_and_many_pops_break_no_rule() {
        for shape in ["--nodes 40 --pop-size 40", "--nodes 24 --pop-size 2", "--nodes 36 --pop-size 6"] {
            let (has_passed, output) = simulate(&format!("--seeds 4 {shape}"));
            assert!(has_passed, "{output}");
        }
    }

    #[test]
    fn each_planted_bug_is_found() {
        for bug in [
            "GapsAreAppliedOver",
            "FloorIsNotSet",
            "RestartForgetsPurges",
            "EpochsAreNotCompared",
            "BatchesAreAppliedTwice",
            "ServesBeforeItCaughtUp",
            "RebirthIsNotNoticed",
            "NobodyCompares",
            "SilentPopsAreNotDialled",
            "OrphansAreDropped",
            "RevocationsOnlyDelete",
            "HungDisksAreAwaited",
            "SlowRegionsKeepOrdering",
            "StoredTimesAreTrusted",
            "TrustsBeforeEntering",
            "TrustsAfterLeaving",
            "TokensAreAlwaysTrusted",
            "AuthorsAreNotChecked",
            "NoticesGoOnlyDirectly",
            "FarLeadersStay",
            "DeposedLeadersDeclareLoss",
        ] {
            let (has_passed, output) = simulate(&format!("--seeds 2000 --bug {bug}"));
            assert!(!has_passed && output.contains("breaks"), "{bug}:\n{output}");
        }
    }
}
