//! Popularity from access logs.

use anyhow::Result;
use starling_api::warm::WARM_PEER;
use starling_inputs::urls::target_url;
use starling_logfile::Field;

use super::{
    WarmOptions,
    plan::{Candidates, Demand},
};
use crate::access_logs::{self, Stop, Tally};

pub(super) fn read(options: &WarmOptions, candidates: &mut Candidates) -> Result<()> {
    let tally = Tally::default();
    access_logs::read(&options.log, &options.layout, &tally, |record| {
        let is_cacheable = record.get(Field::Method) == "GET"
            && matches!(record.status, 200 | 206 | 304)
            && !matches!(record.get(Field::Cache), "uncacheable" | "pass" | "answered");
        // Otherwise each plan would vote for itself in the next one.
        let is_prefill = record.client.zip(record.client_port) == Some((WARM_PEER.ip(), WARM_PEER.port()));
        let is_other = options.service.as_ref().is_some_and(|name| !record.is_of_service(name));
        // Such a line is understood, and adds nothing to the plan.
        if !is_cacheable || is_prefill || is_other {
            return Ok(());
        }
        let target = target_url(&access_logs::url(&record, options.base.as_ref())?)
            .map_err(|_| access_logs::NO_URL)?;
        let demand = Demand::Logged { sent_bytes: record.sent_bytes.unwrap_or(0) };
        candidates.add_target(target, demand, record.object_bytes()).map_err(Stop::Failed)
    })?;
    tally.print();
    Ok(())
}
