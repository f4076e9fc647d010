//! The small client has every command of the node's program, or names it as one that it lacks.

use starling_commands::small::{self, OF_A_NODE};

use super::*;

/// The commands and flags of `whole` that `part` lacks.
fn lacking(path: &str, whole: &clap::Command, part: &clap::Command) -> Vec<String> {
    let flags = whole.get_arguments().filter_map(|flag| flag.get_long());
    let absent = flags.filter(|long| part.get_arguments().all(|flag| flag.get_long() != Some(long)));
    let mut names = Vec::from_iter(absent.map(|long| format!("{path}--{long}")));
    for command in whole.get_subcommands() {
        let name = format!("{path}{}", command.get_name());
        match part.find_subcommand(command.get_name()) {
            Some(same) => names.extend(lacking(&format!("{name} "), command, same)),
            None => names.push(name),
        }
    }
    names
}

#[test]
fn the_small_client_lacks_only_what_it_refuses_by_name() {
    let (node, client) = (Cli::command(), small::Cli::command());
    assert_eq!(lacking("", &client, &node), [""; 0]);

    // The other flags of `routes` are those of the sidecar's node.
    let mut lacked = lacking("", &node, &client);
    lacked.retain(|name| !name.starts_with("routes --") || OF_A_NODE.contains(&name.as_str()));
    let mut refused = OF_A_NODE;
    lacked.sort();
    refused.sort_unstable();
    assert_eq!(lacked, refused);
}
