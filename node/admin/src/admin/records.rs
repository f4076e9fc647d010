//! `/v1/records`: the kinds of records, how full they are, and the changes that lost to concurrent ones.

use axum::{Json, extract::Path};
use starling_api::records::{RecordsReport, conflicts};
use starling_base::{
    metrics::{Collector, Scrape, expose},
    records::Records,
};
use starling_proto::purge::{
    Conflict,
    kinds::{self, CONFLICT},
};

use super::{Answer, Api, ApiError, audit};

/// The metrics of the catalog.
pub struct RecordMetrics(Records);

impl RecordMetrics {
    pub fn new(records: Records) -> Self {
        Self(records)
    }
}

impl Collector for RecordMetrics {
    fn collect(&self, out: &mut Scrape) {
        let catalog = self.0.catalog();
        expose! { out;
            /// The size of all services and records. New ones are refused at 12 MiB.
            gauge starling_records_bytes = catalog.bytes();
            /// Changes that [lost to concurrent ones](records.md), and that nobody has dismissed yet.
            gauge starling_record_conflicts = conflicts(&catalog).len();
        }
    }
}

pub(super) async fn list(api: Api) -> Json<RecordsReport> {
    Json(RecordsReport::of(&api.state.records.catalog()))
}

pub(super) async fn dismiss(api: Api, Path(name): Path<String>) -> Answer<Json<RecordsReport>> {
    let (records, mut last) = (&api.state.records, None);
    let catalog = records.catalog();
    for record in Vec::from_iter(catalog.records(CONFLICT.name)) {
        if Conflict::of(record).is_some_and(|lost| (lost.kind, lost.key) == kinds::split(&name)) {
            last = Some(records.set(CONFLICT.name, &record.key, None, None).await?);
        }
    }
    let id = last.ok_or_else(|| ApiError::not_found(format!("{name:?} has no conflict")))?;
    audit::note(None, name);
    api.applied(id).await;
    Ok(Json(RecordsReport::of(&records.catalog())))
}
