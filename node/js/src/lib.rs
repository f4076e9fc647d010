#![doc = include_str!("../README.md")]

mod arguments;
mod bytecode;
mod calls;
mod crypto;
mod host;
mod instance;
mod lazy;
mod promises;
mod text;
mod worker;

pub use self::worker::run;
