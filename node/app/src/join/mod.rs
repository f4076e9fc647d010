//! How a machine becomes a node of a mesh, and stays one.
//!
//! ```text
//! machine                                   signer (a node that holds the cluster key)
//!    │── TLS between the two node keys ──────────│
//!    │◄─ the cluster key's signature of both ids │   the machine checks it with the key in its token
//!    │── the token's secret and its names ──────►│   the signer commits the use of the invite
//!    │◄─ ticket, cluster secret, configuration ──│
//! ```
//!
//! The machine sends nothing before the signature. That signature holds for one pair of TLS keys, so a node in the middle
//! cannot relay it.
//!
//! | file | what it does |
//! | --- | --- |
//! | `protocol` | the messages, and the side of the machine that asks |
//! | `server` | takes the requests that arrive at any member |
//! | `signer` | admits machines and renews their tickets |
//! | `renewal` | renews this node's ticket |
//! | `check_in` | asks other members where they reach this node's key |
//! | `run` | what follows from their answers: this node's address, and which of two processes with one key stays |
//! | `standing` | the state of those checks, and the problems of key and ticket |
//! | `address` | finds an address of this machine |
//! | `membership` | the files that a member keeps in its data directory |
//! | `config_file` | the configuration file of a new member |

mod address;
mod check_in;
pub mod config_file;
mod membership;
mod protocol;
mod renewal;
mod run;
mod server;
mod signer;
mod standing;
#[cfg(test)]
mod tests;

pub use self::{
    address::local_address,
    membership::{Fixed, KEY_FILE, Member, Membership, PUBLIC_FILE, SECRET_FILE},
    protocol::{ClusterKey, Request, Unanswered, ask},
};
pub(crate) use self::{
    server::serve,
    signer::{Counters, Signer},
    standing::{Parts, Standing},
};
