//! A fill: fetches from upstream and stores the response if it is shareable.
//!
//! ```text
//! ask the next candidate; before the origin gets the visitor's request, a stranger's may confirm the copy
//!    ├── error ──────► failed ─────► Stale if allowed, else Failed
//!    ├── 304 ────────► validated ──► Object
//!    ├── 5xx ────────► Stale if allowed, else as below
//!    └── 206, other ─► admit ──────► Object, or Unstored (for the leader only)
//! ```
//!
//! Invariant (guarantee P1): the stamp is taken before the origin request is sent, and the stored object is checked
//! against the purge table *after* that. So an object purged during the fetch has a stamp below that purge. A stored
//! body adopts the stamp of a 304 only if this node has applied every entry that the stamp covers.
//!
//! | file | what it holds; each uses only those above it |
//! | --- | --- |
//! | `state` | a fill, and its results |
//! | `comparison`, `credentials` | for whom a response is |
//! | `admission` | whether it is stored |
//! | `write` | how it enters the store |
//! | `withdrawal` | what a refusal means for the stored copy |
//! | `origin` | which request the origin gets |
//! | `receive` | what each kind of response becomes |
//! | `confirmation` | a stranger's request |
//! | `run` | the attempts, and the task |

mod admission;
mod comparison;
mod confirmation;
mod credentials;
mod origin;
mod receive;
mod run;
pub mod state;
mod withdrawal;
mod write;
