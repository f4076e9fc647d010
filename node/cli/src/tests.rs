mod mesh;
mod released;
mod small;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use clap_complete::Shell;
use starling_commands::{DONE, FAILED, command::GROUPS};

use super::{
    check::check,
    command::{Cli, Command},
    *,
};

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split(' '))
}

#[test]
fn the_command_line_is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn flags_of_the_node_become_keys() {
    let line =
        "starling node --http 127.0.0.1:1 --http 127.0.0.1:2 --memory 1GiB --set limits.idle_timeout_ms=5s";
    let Command::Node(options) = parse(line).unwrap().command else { panic!("a node") };
    let flags = options.keys.flags();
    assert_eq!(flags["node.http"].values, ["127.0.0.1:1", "127.0.0.1:2"]);
    assert_eq!(flags["store.memory_bytes_max"].flag, "--memory");
    assert_eq!(flags["limits.idle_timeout_ms"].values, ["5s"]);
    assert!(parse("starling node --set nonsense").is_err());
}

#[test]
fn a_checked_file_prints_ok_or_fails() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.toml");
    std::fs::write(&file, "[[services]]\nname = 'a'\nhosts = '*'\norigins = 'http://a'\n").unwrap();
    assert_eq!(check(&file), DONE);
    std::fs::write(&file, "[[services]]\n").unwrap();
    assert_eq!(check(&file), FAILED);
    assert_eq!(check(&dir.path().join("none.toml")), FAILED);
}

#[test]
fn there_is_a_man_page_for_each_command_and_a_script_for_each_shell() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(man_pages::write_pages(&dir.path().join("man1")).unwrap(), DONE);
    for page in ["starling.1", "starling-node.1", "starling-cluster-admit.1"] {
        assert!(dir.path().join("man1").join(page).exists(), "{page}");
    }
    assert!(!dir.path().join("man1/starling-man.1").exists(), "it is for packages alone");
    std::fs::write(dir.path().join("file"), "").unwrap();
    assert_eq!(man_pages::write_pages(&dir.path().join("file")).unwrap_err().exit_code(), FAILED);
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        assert!(command::PROGRAM.completions(shell).contains("purge"), "{shell}");
    }
}

#[test]
fn each_command_is_in_one_group() {
    let program = Cli::command();
    let shown = program.get_subcommands().filter(|command| !command.is_hide_set());
    let mut commands: Vec<_> = shown.map(clap::Command::get_name).collect();
    let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
    commands.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, commands);
}
