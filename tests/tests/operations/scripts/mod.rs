//! The repository's Python passes `ruff check`, its shell scripts pass `shellcheck`, and its JavaScript passes ESLint and `tsc`.
//! `exempt.txt` lists older files that need not.

mod javascript;

use std::{
    fs::File,
    io::{BufRead, BufReader, Read},
    path::Path,
    process::Command,
};

use starling_tests::{require, workspace};

const EXEMPT: &str = include_str!("exempt.txt");

/// The files with one of these names as their extension or their interpreter, whether committed or new.
fn scripts(names: &[&str]) -> Vec<String> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(workspace());
    let listed = git.output().expect("git runs");
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));

    let paths = String::from_utf8(listed.stdout).unwrap();
    paths
        .split_terminator('\0')
        .filter(|path| !EXEMPT.lines().any(|exempt| exempt == *path))
        .filter(|path| is_script(&workspace().join(path), names))
        .map(str::to_owned)
        .collect()
}

fn is_script(path: &Path, names: &[&str]) -> bool {
    // Git still lists a deleted file until the deletion is staged.
    let Ok(file) = File::open(path) else { return false };
    if let Some(extension) = path.extension() {
        return names.iter().any(|name| extension == *name);
    }
    let Some(Ok(line)) = BufReader::new(file.take(200)).lines().next() else { return false };
    line.starts_with("#!") && line.split(['/', ' ']).any(|word| names.contains(&word))
}

fn assert_passes(linter: &str, options: &[&str], names: &[&str]) {
    require("linters");
    let files = scripts(names);
    assert!(!files.is_empty(), "there is no file for {linter}");

    let mut command = Command::new(workspace().join("target/tools/linters/bin").join(linter));
    let output = command.args(options).args(files).current_dir(workspace()).output().unwrap();
    let found = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&found));
}

#[test]
fn python_passes_ruff() {
    assert_passes("ruff", &["check", "--no-cache"], &["py", "python", "python3"]);
}

#[test]
fn shell_scripts_pass_shellcheck() {
    assert_passes("shellcheck", &["--external-sources"], &["sh", "bash"]);
}
