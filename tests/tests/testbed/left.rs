//! Finds the remains of a network.

use std::fs::{self, File};

use starling_testbed::net::State;

/// The network's names that are still in use, unless another network has reused them.
pub fn left(state: &State) -> Vec<String> {
    // While it is held no network comes or goes.
    let lock = File::create("/run/starling-testbed/lock").unwrap();
    lock.lock().unwrap();
    let is_of_another = read(state)
        .is_some_and(|record| record["state"]["wan_socket"] != serde_json::json!(state.wan_socket));
    if is_of_another {
        return Vec::new();
    }
    let names = |path: &str| {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect::<Vec<_>>()
    };
    let all = [names("/var/run/netns"), names("/sys/class/net"), names("/run/starling-testbed")].concat();
    all.into_iter().filter(|name| name.starts_with(&state.prefix)).collect()
}

/// The file in which its names are written down.
pub fn record(state: &State) -> String {
    format!("/run/starling-testbed/{}net.json", state.prefix)
}

pub fn read(state: &State) -> Option<serde_json::Value> {
    let text = fs::read(record(state)).ok()?;
    Some(serde_json::from_slice(&text).unwrap())
}
