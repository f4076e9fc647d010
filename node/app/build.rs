//! Gives the crate its commit: that of `STARLING_COMMIT`, or of the Git checkout, or `unknown`.

use std::{env, path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-env-changed=STARLING_COMMIT");
    let given = env::var("STARLING_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(of_checkout).unwrap_or_else(|| "unknown".to_owned());
    assert!(
        commit.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.+".contains(&byte)),
        "STARLING_COMMIT may have letters, digits and -_.+, but is {commit:?}"
    );
    println!("cargo::rustc-env=STARLING_BUILT_FROM={commit}");
}

fn of_checkout() -> Option<String> {
    // An unpacked archive may lie inside some other repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    watch("HEAD");
    if git(&["config", "extensions.refStorage"]).is_some_and(|format| format == "reftable") {
        watch("reftable");
    } else if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]) {
        watch(&branch);
    }
    git(&["rev-parse", "HEAD"])?.get(..12).map(str::to_owned)
}

/// Cargo reruns the script at every build if a path is missing. A packed branch has no file until its next commit, so its
/// directory stands in for it.
fn watch(name: &str) {
    let Some(path) = git(&["rev-parse", "--git-path", name]) else { return };
    if let Some(existing) = Path::new(&path).ancestors().find(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", existing.display());
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
