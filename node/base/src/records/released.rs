//! The released functions that report a stale edit as a refusal.

use starling_proto::purge::{Catalog, EntryId};

use super::{CommitError, EditError, Records};

impl CommitError {
    /// Whether the record is no longer at the version from which the change began.
    pub fn is_stale(&self) -> bool {
        matches!(self.clone().into(), EditError::Stale(_))
    }
}

impl Records {
    /// Sets or deletes a service or record if it is still as in `basis`. Otherwise the error [is stale](CommitError::is_stale).
    pub async fn replace(
        &self,
        basis: &Catalog,
        kind: &str,
        key: &str,
        value: Option<String>,
    ) -> Result<EntryId, CommitError> {
        Ok(self.compare_and_set(basis, kind, key, value).await?)
    }
}

/// The pauses of an edit that other changes of its record overtake.
pub struct Retries(super::Retries);

impl Retries {
    pub fn start() -> Self {
        Self(super::Retries::start())
    }

    /// Returns when the edit should begin again from the current catalog, or gives the error back.
    pub async fn after(&mut self, error: CommitError) -> Result<(), CommitError> {
        Ok(self.0.after(error.into()).await?)
    }
}
