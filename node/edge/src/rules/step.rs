//! The result of one check.

use futures_util::future::BoxFuture;
use starling_proto::FieldList;
use starling_rules::bandwidth::Download;
use starling_service::synthetic::Synthetic;

/// The result of a check: the fields and cookies of an authenticating server, or the refusal.
pub type Checked = Result<FieldList, Box<Synthetic>>;

pub(crate) enum Step {
    Passed,
    /// The request has passed, and keeps this place until its response ends.
    Holds(Box<Download>),
    Refused(Box<Synthetic>),
    Waits(BoxFuture<'static, Checked>),
}
