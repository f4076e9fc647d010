//! The reports of a run: a text summary and a timeline.

mod summary;
mod svg;

pub use summary::summary;
pub use svg::timeline;

#[cfg(test)]
mod tests;
