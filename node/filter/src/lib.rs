#![doc = include_str!("../README.md")]
//!
//! ## Files
//!
//! | file | what it does |
//! | --- | --- |
//! | [`client`] | the node's handle |
//! | [`messages`] | what the node and the helper send each other |
//! | [`helper`] | answers the node |
//! | [`program`] | loads and attaches the program, and fills its maps |
//! | [`network`] | the machine's interfaces and addresses, and the node's device |
//! | [`keys`] | the entries of the maps |
//! | [`bans`] | banned networks without the exempt ones |

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod bans;
mod client;
mod helper;
mod keys;
mod messages;
mod network;
mod program;

pub use self::{
    bans::{BANNED_NETWORKS_MAX, without_exempt},
    client::Filter,
    helper::serve,
};
