#![doc = include_str!("../README.md")]

mod channel;
mod messages;
pub mod sandbox;

pub use self::{
    channel::{Channel, Stream, receive},
    messages::*,
};
