//! A successful unsafe request invalidates its URLs in the whole mesh (guarantee P17).
//!
//! | step | file | what happens |
//! | --- | --- | --- |
//! | 1 | `spread` | The writer's node notes the URLs, and adds them to a batch. |
//! | 2 | `notice` | It sends the batch to every node. Each notes the URLs, and replies which of them it may have stored. |
//! | 3 | `marks` | What a node has noted outdates its objects, its fetches in flight and its peers' responses. |
//! | 4 | `log` | The URLs that some node may have stored become a purge, within the service's budget. |
//!
//! Notices make a write visible at once, but live in memory. The purge covers the nodes that restart, were absent, or run a
//! release without notices.
//!
//! Invariants:
//! - A node notes a URL before it looks whether it has stored it, and a fill commits before it looks for notes. So a
//!   former version is either reported or removed.
//! - A node that does not reply may have stored every URL.
//! - No bound drops a write. A full table revalidates more, and so does an exhausted budget.

mod log;
mod marks;
mod notice;
pub(crate) mod spread;

pub use self::{
    marks::WrittenUrl,
    notice::METHOD,
    spread::{PassOn, PassedWrite, Write, Writes},
};
