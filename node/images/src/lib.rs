#![doc = include_str!("../README.md")]

mod colour;
mod container;
mod decode;
mod effects;
mod encode;
mod error;
mod format;
mod options;
mod orientation;
mod picture;
mod plan;
#[cfg(test)]
mod tests;
mod transform;

pub use error::ImageError;
pub use format::Format;
pub use options::{Options, Reading, Screen, Skipped};
pub use transform::{Limits, Transformed, memory_bytes, skip_unusable, transform};
