//! What a request must pass before anything of it leaves this node's cache.

use futures_util::future::BoxFuture;
use http::StatusCode;
use starling_base::handler::RequestBody;
use starling_proto::FieldList;
use starling_service::synthetic::Synthetic;

use crate::ask::Ask;

/// How a request is about to reach a peer or the source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// Its fields go along with the revalidation that all visitors share. Clients cannot cause more of those.
    Revalidation,
    /// It begins a fetch that others may join, or joins one.
    SharedMiss,
    /// It causes a fetch of its own.
    Miss,
}

/// A check that runs only if it is awaited. The error names the reason for a refusal.
pub type Permission = BoxFuture<'static, Result<(), &'static str>>;

/// The defaults let everything through.
pub trait Gate: Send {
    /// Whether the request has yet to be [admitted](Self::admit) for this departure.
    fn is_closed(&self, _departure: Departure) -> bool {
        false
    }

    /// Opens the gate for this kind of departure, or returns what the client gets instead.
    fn admit(
        &mut self,
        _ask: &Ask,
        _departure: Departure,
    ) -> impl Future<Output = Result<(), Box<Synthetic>>> + Send {
        async { Ok(()) }
    }

    /// Is called each time that an admitted request is about to wait for a peer or the source.
    fn note_fetch(&mut self, _ask: &Ask) {}

    /// Whether a miss could be refused or delayed. The cache then asks the owner before it takes the request for one.
    fn may_stop_miss(&self, _ask: &Ask) -> bool {
        false
    }

    /// What a hit must pass if its body turns out to have a gap after [`Cache::get`](crate::Cache::get) has returned.
    fn for_gaps(&self, _ask: &Ask) -> Option<Permission> {
        None
    }

    /// The body of a request that bypasses the cache.
    fn take_body(&mut self) -> Option<RequestBody> {
        None
    }

    /// Gets the source's response to an unsafe request, before the client does and before it is stored.
    fn note_write(
        &mut self,
        _ask: &Ask,
        _status: StatusCode,
        _fields: &FieldList,
    ) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// The gate of peers and originals, whose visitors have passed their own.
pub struct Open;

impl Gate for Open {}
