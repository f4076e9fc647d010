//! The checker's rules.

mod away;
mod content;
mod demands;
mod logs;
mod pushed;
mod records;

pub use away::one_away;
pub use content::{fenced_everywhere, fresh_at_last, of_its_time, purged_at_the_node, shown, undamaged};
pub use logs::{converged, in_order, logged, one_purge, recorded};
pub use pushed::pushed;
pub use records::{outlived, procedures_finish};

use crate::chaos::history::Micros;

pub fn seconds(at_us: Micros) -> String {
    format!("{}.{:06} s", at_us / 1_000_000, at_us % 1_000_000)
}
