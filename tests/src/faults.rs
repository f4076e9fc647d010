//! Disks that fail.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Builds, in `dir`, the library that makes a node's disk fail while a file says so; `None` without a C compiler.
pub fn fault_library(dir: &Path) -> Option<PathBuf> {
    let source = crate::workspace().join("testbed/faulty.c");
    // Tests in other processes may be loading it, so it is replaced in one step.
    let (new, target) = (dir.join(format!("faulty-{}.so", std::process::id())), dir.join("faulty.so"));
    let built =
        Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).args([&new, &source]).arg("-ldl").status();
    if !built.as_ref().is_ok_and(|status| status.success()) {
        println!("skipped: no C compiler: {built:?}");
        return None;
    }
    std::fs::rename(new, &target).expect("the library can be renamed");
    Some(target)
}
