//! The settings of the mesh as records. Each holds the TOML of one section, and has a history like that of a service.

use futures_util::future::BoxFuture;
pub use starling_api::settings::{Departure, DepartureState};
use starling_base::records::{EditError, Records};
use starling_proto::{
    NodeId,
    purge::{Catalog, EntryId, ServiceChange, kinds::SETTING},
};

use crate::services::history::{self, Cause, Version};

/// The part of a node that understands settings, and puts them into effect.
pub trait Applier: Send + Sync {
    fn sections(&self) -> Vec<&'static str>;
    /// Checks a text and splits it into its sections. It may read files.
    fn check(&self, text: &str) -> Result<Checked, String>;
    /// Refuses the deletion of a section that services cannot do without, or returns its warnings.
    fn check_deletion(&self, section: &str) -> Result<Vec<String>, String>;
    /// One `key = value` for each key of a text, without the values that may be secret.
    fn outline(&self, text: &str) -> Vec<String>;
    /// Applies what the catalog has now, and waits briefly for downloads.
    fn settle(&self) -> BoxFuture<'_, ()>;
    /// Where this node departs from the mesh's settings.
    fn departures(&self) -> Vec<Departure>;
    /// Whether clients on loopback need a token too.
    fn requires_token(&self) -> bool;
    /// The zones that this node serves, with their name servers.
    fn zones(&self) -> Vec<starling_anycast::dns::ZoneSettings>;
}

#[derive(Default)]
#[non_exhaustive]
pub struct Checked {
    /// The name and the text of each section.
    pub sections: Vec<(&'static str, String)>,
    /// What is valid, but does not work in this mesh yet.
    pub warnings: Vec<String>,
}

/// The versions of a section, the oldest first, and the number of the one in effect.
pub fn versions(catalog: &Catalog, section: &str) -> (Vec<Version>, Option<u64>) {
    history::with_current(catalog, &history_name(section), current(catalog, section).as_ref())
}

/// Sets or deletes a section if it is still as in `basis`, and returns the entry and the version.
pub async fn replace(
    records: &Records,
    me: NodeId,
    basis: &Catalog,
    section: &str,
    text: Option<String>,
    cause: Cause,
) -> Result<(EntryId, Option<u64>), EditError> {
    let id = records.compare_and_set(basis, SETTING.name, section, text.clone()).await?;
    // A concurrent change may have won already, and is recorded by its own node.
    let Some(now) = current(&records.catalog(), section).filter(|now| now.definition == text) else {
        return Ok((id, None));
    };
    Ok((id, history::record(records, me, current(basis, section).as_ref(), &now, cause).await))
}

fn current(catalog: &Catalog, section: &str) -> Option<ServiceChange> {
    let record = catalog.record(SETTING.name, section)?;
    Some(ServiceChange { name: history_name(section), at: record.at, definition: record.value.clone() })
}

/// No service can have this name.
fn history_name(section: &str) -> String {
    format!("{}:{section}", SETTING.name)
}
