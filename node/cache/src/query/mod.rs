//! The state machine of a request that has to wait.
//!
//! ```text
//!  begin ──► Lookup ──► Evaluate ──► Deliver            serve a stored response
//!    │          ▲          ├────► Complete ──► Deliver   the same, once its first missing blocks are coming
//!    │          │          ├────► Fetch ──► Deliver      equivalent requests share one fetch
//!    │          └─ retry ──│────────┼─────► Unstored     the response is for this client only
//!    │                     │        ├─────► AsSent ──► Unstored   the same, if it cannot answer the client
//!    │                     ▼        └─────► FetchAlone ──► Deliver | Unstored | AsSent
//!    └──────────────────► Pass ──► Unstored              bypass the cache
//! ```
//!
//! Each arrow is one step, and any step may end in `Failed`. `retry` happens, at most `LOOKUPS_MAX` times, when a collapsed fetch
//! returns an object that this request cannot use: another variant, one that was purged meanwhile, or a damaged one.
//!
//! | file | what it holds; each uses only those above it |
//! | --- | --- |
//! | `state` | the steps, and what a request remembers between them |
//! | `parts` | which bytes it needs, and `Complete` |
//! | `as_sent` | the client's own request |
//! | `fetch` | `Fetch` and `FetchAlone` |
//! | `evaluate` | `Lookup` and `Evaluate` |
//! | `pass` | `Pass` |
//! | `respond` | `Deliver` |
//! | `shortcuts` | hits from the disk and through the owner |
//! | `get` | the loop |
//! | `chores` | work that no request waits for |

mod as_sent;
mod chores;
mod encode;
mod evaluate;
mod fetch;
mod get;
mod parts;
mod pass;
mod respond;
mod shortcuts;
mod state;
