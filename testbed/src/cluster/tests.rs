//! Tests of the state directory.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use super::{state_dir::StateDir, *};

/// A testbed that was not started.
pub fn state(topology: &str) -> State {
    let topology = Topology::load(topology).expect("it loads");
    let address = |port: usize| SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).expect("a port")));
    let nodes = topology
        .nodes()
        .enumerate()
        .map(|(number, (name, pop))| Node {
            dir: Path::new("/nowhere/nodes").join(&name),
            name,
            region: pop.region.clone(),
            pop: pop.name.clone(),
            http: address(10 * number + 10),
            admin: address(10 * number + 11),
            mesh: address(10 * number + 12),
            namespace: None,
            binary: None,
            is_first: false,
            is_cache: false,
            process: None,
        })
        .collect();
    State {
        topology,
        node_binary: "/nowhere/starling".into(),
        former_binary: None,
        netns: false,
        faulty: true,
        log_level: "info".to_owned(),
        token: Some("secret".to_owned()),
        origin: Origin { address: address(9), namespace: None, process: None },
        nodes,
        net: None,
    }
}

/// A state directory without processes.
fn kept() -> (tempfile::TempDir, StateDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let state_dir = StateDir::make(&dir.path().join("testbed")).expect("it can be made");
    state_dir.write(&state("three-regions")).expect("it can be written");
    (dir, state_dir)
}

#[test]
fn saved_state_is_read_back_and_is_private_to_its_owner() {
    let (_dir, state_dir) = kept();
    let mut state = state("three-regions");
    state.nodes[3].process = Some(Process { pid: 7, began: 1 << 40 });
    state_dir.write(&state).expect("it can be written");
    let read = StateDir::open(state_dir.dir()).expect("it is there").read().expect("it makes sense");
    assert_eq!(serde_json::to_value(&read).ok(), serde_json::to_value(&state).ok());
    assert_eq!(read.topology, state.topology);
    for path in [state_dir.dir().to_owned(), state_dir.path("cluster.json")] {
        let mode = fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} is {mode:o}", path.display());
    }
}

#[test]
fn changes_of_several_commands_are_all_kept() {
    let (_dir, state_dir) = kept();
    let count = state("three-regions").nodes.len();
    std::thread::scope(|scope| {
        for number in 0..count {
            let state_dir = state_dir.clone();
            scope.spawn(move || {
                for began in 0..20 {
                    let process = Process { pid: i32::try_from(number).expect("small"), began };
                    let changed = state_dir.change(|state| {
                        state.nodes[number].process = Some(process);
                        Ok(())
                    });
                    changed.expect("it can be changed");
                }
            });
        }
    });
    for (number, node) in state_dir.read().expect("it makes sense").nodes.iter().enumerate() {
        let expected = Process { pid: i32::try_from(number).expect("small"), began: 19 };
        assert_eq!(node.process, Some(expected), "{}", node.name);
    }
}

#[test]
fn a_change_that_fails_changes_nothing() {
    let (_dir, state_dir) = kept();
    let before = state_dir.version();
    let changed: anyhow::Result<()> = state_dir.change(|state| {
        state.nodes.clear();
        bail!("no")
    });
    changed.expect_err("it failed");
    assert_eq!(state_dir.version(), before);
    assert_eq!(state_dir.read().expect("it makes sense").nodes.len(), 9);
}

#[test]
fn a_directory_with_anything_in_it_is_left_alone() {
    let (_dir, state_dir) = kept();
    let told = format!("{:#}", StateDir::make(state_dir.dir()).expect_err("there is a testbed"));
    assert!(told.contains("already") && told.contains("down"), "{told}");

    let other = tempfile::tempdir().expect("a directory");
    fs::write(other.path().join("letter"), "dear").expect("it can be written");
    let told = format!("{:#}", StateDir::make(other.path()).expect_err("it is not empty"));
    assert!(told.contains("not empty"), "{told}");
    let told = format!("{:#}", StateDir::open(other.path()).expect_err("it is no testbed"));
    assert!(told.contains("testbed/up"), "{told}");
    assert!(StateDir::open(&other.path().join("no-such")).is_err());
}

#[test]
fn a_testbed_handle_sees_changes_made_by_others() {
    let (_dir, state_dir) = kept();
    let cluster = Cluster::attach(state_dir.dir()).expect("it is there");
    assert_eq!(cluster.state().nodes[0].process, None);
    let process = Some(Process { pid: 7, began: 8 });
    state_dir
        .change(|state| {
            state.nodes[0].process = process;
            Ok(())
        })
        .expect("it can be changed");
    assert_eq!(cluster.state().nodes[0].process, process);
    let told = format!("{:#}", cluster.node("lon-9").expect_err("there is none"));
    assert!(told.contains("lon-9") && told.contains("sin-3"), "{told}");
}

#[tokio::test]
async fn down_takes_away_what_is_dead_already_and_what_was_never_noted() {
    let (_dir, state_dir) = kept();
    let launch = process::Launch {
        testbed: state_dir.dir(),
        namespace: None,
        binary: "sleep".into(),
        arguments: vec!["300".into()],
        environment: Default::default(),
        dir: state_dir.dir().to_owned(),
        log: state_dir.path("log"),
    };
    let [noted, dead, unnoted] = [(); 3].map(|()| launch.start().expect("sleep starts"));
    dead.end().await.expect("it ends");
    state_dir
        .change(|state| {
            state.set_process("lon-1", Some(noted));
            state.set_process("lon-2", Some(dead));
            Ok(())
        })
        .expect("it can be changed");
    let cluster = Cluster::attach(state_dir.dir()).expect("it is there");
    assert_eq!(cluster.running(), ["lon-1"]);
    let mut told = Vec::new();
    cluster.down(&mut |line| told.push(line.to_owned())).await.expect("it goes down");
    assert_eq!(told.first().map(String::as_str), Some("2 processes ended"));
    assert!(!noted.is_alive() && !unnoted.is_alive());
    assert!(!state_dir.dir().exists());
}
