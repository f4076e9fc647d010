//! Disks that fail.

use std::path::{Path, PathBuf};

/// Builds, in `dir`, the library that makes a node's disk fail while a file says so; `None` without a C compiler.
pub fn fault_library(dir: &Path) -> Option<PathBuf> {
    let scratch = tempfile::tempdir_in(dir).expect("a temporary directory can be made");
    let built = starling_testbed::faults::library(scratch.path());
    let new = built.inspect_err(|error| println!("skipped: {error:#}")).ok()?;
    let target = dir.join("faulty.so");
    // Tests in other processes may be loading it, so it is replaced in one step.
    std::fs::rename(new, &target).expect("the library can be renamed");
    Some(target)
}
