//! The stages of a request. `starling_service::route` decides what becomes of it.
//!
//! | stage | runs | does |
//! | --- | --- | --- |
//! | [`receive`] | at the client's node | routes the request, runs its checks, and takes it as far as it gets without waiting |
//! | [`function`] | at the client's node | gives the request to a function instead |
//! | [`subrequest`] | at the client's node | lets the requests of a function or a page begin again |
//! | [`select`] | at every hop | chooses the variant |
//! | [`source`] | where the origin is asked | asks the bucket or the origin |
//! | [`render`] | there too | asks a function that has the cache in front of it |
//! | [`body`] | at the client's node | applies preconditions, content coding and ranges to a stored response |
//! | [`deliver`] | for every response | edits the head, and attaches the log entry |

mod answers;
pub mod body;
pub mod deliver;
mod error_page;
pub mod function;
mod function_cache;
mod function_files;
mod loops;
mod parts;
mod purge;
pub mod receive;
mod redirect;
mod render;
pub mod select;
pub mod source;
pub mod subrequest;
pub mod trial;

pub use self::{
    answers::ChallengeAnswers,
    deliver::Delivery,
    loops::{allow_second_pass, is_loop},
    purge::{PurgeGuard, PurgeObserver},
    redirect::may_repeat_unkeyed,
    select::Exchange,
};
