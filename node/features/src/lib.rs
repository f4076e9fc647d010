//! Turns on the same features of dependencies in the tests of every crate. It has no code.
//!
//! Cargo unifies features only among the packages of one command. Without this crate, `cargo test -p NAME` would compile
//! most dependencies again with fewer features. Every crate has it as a dev-dependency, so the release binary gets
//! nothing from it. It lists all dependencies of the workspace except RocksDB, which some crates build without.
