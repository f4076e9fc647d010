//! Keeps the build script of `librocksdb-sys` from compiling RocksDB, which `starling-rocksdb` does in a sixth of the time.
//!
//! That script compiles nothing if `ROCKSDB_LIB_DIR` is set. But a manifest cannot set a variable, and `cargo install --git` reads
//! no `.cargo/config.toml`. It does apply `[patch]`, so this crate replaces `rustflags`, a small dependency that only that script
//! has, and that it calls just before it compiles.

use std::{env, iter, os::unix::process::CommandExt, process::Command};

/// The part of the replaced crate's type that `librocksdb-sys` names.
pub enum Flag {
    Codegen { opt: String, value: Option<String> },
}

/// Starts the calling build script again with `ROCKSDB_LIB_DIR`, so that it only asks for the library to be linked.
///
/// It returns, without flags, only if `ROCKSDB_COMPILE` is set, which is the user's way to insist on the script's own build.
pub fn from_env() -> impl Iterator<Item = Flag> {
    if env::var_os("ROCKSDB_COMPILE").is_some() {
        return iter::empty();
    }

    // The build script of `starling-rocksdb` reads this, and names the directory that really has the library.
    println!("cargo::metadata=library_is_missing=true");
    let script = env::current_exe().expect("a build script has a path");
    let any_directory = env::var_os("OUT_DIR").expect("cargo gives a build script a directory");
    let error = Command::new(script).env("ROCKSDB_LIB_DIR", any_directory).exec();
    panic!("the build script of librocksdb-sys cannot be started again: {error}");
}
