#![doc = include_str!("../README.md")]

pub mod esi;
pub mod hints;
pub mod html;
pub mod scripted;
