//! Disks that fail, and clocks that are wrong.

use std::path::PathBuf;

use crate::workspace;

/// Builds the library that injects the faults which a file names. `testbed/faulty.c` describes that file.
pub fn fault_library() -> PathBuf {
    let dir = workspace().join("target/tmp");
    std::fs::create_dir_all(&dir).expect("target/ can be written");
    let scratch = tempfile::tempdir_in(&dir).expect("a temporary directory can be made");
    let new = starling_testbed::faults::library(scratch.path()).expect("cc builds the library");
    let target = dir.join("faulty.so");
    // Tests in other processes may be loading it, so it is replaced in one step.
    std::fs::rename(new, &target).expect("the library can be renamed");
    target
}
