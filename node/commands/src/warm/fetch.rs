//! Carries a plan out within its limits: concurrency, rate, budget and deadline.

use std::{str::FromStr, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use starling_api::warm::{WARM_TIMEOUT, WarmResult};
use starling_portable::output::complain;
use starling_proto::settings::units::parse_bytes;
use tokio::time::{Instant, interval_at, sleep, sleep_until};

use super::{plan::Plan, report};
use crate::{Client, ClientError, DONE, FAILED, NETWORK_TIMEOUT, TIMED_OUT};

const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// Further failures are only counted.
const FAILURES_LISTED_MAX: usize = 1000;
/// A node that is busy or restarts is asked again after these pauses, in seconds.
const RETRY_PAUSES_S: [u64; 5] = [1, 2, 4, 8, 16];
/// Timers are coarse, so a late start may catch up by this much.
const BURST: Duration = Duration::from_millis(20);

/// An amount per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rate {
    Urls(f64),
    Bytes(f64),
}

pub(super) struct Limits {
    pub bytes: Option<u64>,
    pub rate: Option<Rate>,
    pub concurrency: usize,
    pub deadline: Option<Instant>,
}

/// The progress of a plan.
#[derive(Default, Serialize)]
pub(super) struct Totals {
    pub planned: usize,
    pub warmed: usize,
    pub failed: usize,
    pub not_stored: usize,
    pub over_budget: usize,
    pub after_window: usize,
    pub bytes: u64,
    /// The part of `bytes` that no node had in its cache.
    pub origin_bytes: u64,
    /// The results of the command line's URLs, and failures.
    pub results: Vec<WarmResult>,
}

pub(super) async fn run(client: &Client, plan: &Plan, limits: &Limits) -> Result<Totals, ClientError> {
    let planned = plan.objects.len();
    let mut totals = Totals { planned, over_budget: plan.over_budget, ..Totals::default() };
    let mut results = Vec::new();
    let mut running = FuturesUnordered::new();
    let mut progress = interval_at(Instant::now() + PROGRESS_EVERY, PROGRESS_EVERY);
    let mut pacer = Pacer { rate: limits.rate, next_start: Instant::now() };
    let counts_bytes = limits.bytes.is_some() || matches!(limits.rate, Some(Rate::Bytes(_)));
    // An object of unknown size is taken to be as large as the largest one before it.
    let mut largest: Option<u64> = None;
    // If that does not fit, it is fetched alone for as long as the smallest one would.
    let mut smallest = u64::MAX;
    let mut next = 0;
    let mut reserved = 0_u64;
    while next < planned || !running.is_empty() {
        let estimate = plan.objects.get(next).and_then(|object| object.bytes.or(largest));
        let bytes = estimate.unwrap_or(0);
        let is_guess = plan.objects.get(next).is_some_and(|object| object.bytes.is_none());
        let room = if is_guess && running.is_empty() { bytes.min(smallest) } else { bytes };
        let needed = totals.bytes.saturating_add(reserved).saturating_add(room);
        let fits = limits.bytes.is_none_or(|budget| needed <= budget && budget > 0);
        if !fits && running.is_empty() {
            totals.over_budget += 1;
            next += 1;
            continue;
        }
        let places = if counts_bytes && estimate.is_none() { 1 } else { limits.concurrency };
        let may_start = next < planned && fits && running.len() < places;
        tokio::select! {
                            biased;
                            () = sleep_until(limits.deadline.unwrap_or(pacer.next_start)), if limits.deadline.is_some() => {
                                totals.after_window = planned - next + running.len();
                                break;
                            }
                            _ = progress.tick() => complain(report::summary(&totals)),
                            () = sleep_until(pacer.next_start), if may_start => {
        let index = next;
        let has_answered = totals.warmed > 0;
                                let url = &plan.objects[index].url;
                                running.push(async move { (index, bytes, fetch(client, url, has_answered).await) });
                                reserved = reserved.saturating_add(bytes);
                                pacer.charge(Instant::now(), bytes);
                                next += 1;
                            }
                            Some((index, estimate, result)) = running.next() => {
                                let result = result?;
                                reserved = reserved.saturating_sub(estimate);
                                pacer.correct(estimate, result.body_bytes);
                                totals.count(&result);
                                if result.is_success() {
                                    largest = largest.max(Some(result.body_bytes));
                smallest = smallest.min(result.body_bytes);
                                }
                                let is_listed = !result.is_success() && totals.failed <= FAILURES_LISTED_MAX;
                                if is_listed || plan.objects[index].is_argument {
                                    results.push((index, result));
                                }
                            }
                        }
    }
    results.sort_by_key(|(index, _)| *index);
    totals.results = results.into_iter().map(|(_, result)| result).collect();
    Ok(totals)
}

/// A node that has never answered is not waited for: its address is probably wrong.
async fn fetch(client: &Client, url: &str, has_answered: bool) -> Result<WarmResult, ClientError> {
    let body = serde_json::json!({ "urls": [url] });
    let mut pauses = RETRY_PAUSES_S.into_iter();
    let why = loop {
        let error = match client.post("/v1/warm", &body, WARM_TIMEOUT + NETWORK_TIMEOUT).await {
            Ok(answer) => match WarmResult::deserialize(&answer["results"][0]) {
                Ok(result) => return Ok(result),
                Err(error) => break format!("the node's answer cannot be read: {error}"),
            },
            Err(ClientError::Refused { message, field: Some(_), .. }) => break message,
            Err(error) if error.exit_code() == TIMED_OUT => break error.to_string(),
            Err(error) => error,
        };
        let may_pass = error.is_transient() || matches!(error, ClientError::Unreachable { .. });
        match pauses.next() {
            Some(seconds) if may_pass && has_answered => sleep(Duration::from_secs(seconds)).await,
            _ => return Err(error),
        }
    };
    Ok(WarmResult {
        url: url.to_owned(),
        status: None,
        cache: String::new(),
        body_bytes: 0,
        error: Some(why),
    })
}

impl Totals {
    fn count(&mut self, result: &WarmResult) {
        self.bytes += result.body_bytes;
        if !result.was_cached() {
            self.origin_bytes += result.body_bytes;
        }
        if !result.is_success() {
            self.failed += 1;
        } else if result.is_stored() {
            self.warmed += 1;
        } else {
            self.not_stored += 1;
        }
    }

    pub fn exit_code(&self) -> u8 {
        match (self.failed, self.after_window) {
            (0, 0) => DONE,
            (0, _) => TIMED_OUT,
            _ => FAILED,
        }
    }
}

/// Spaces the starts of fetches so that their average keeps a rate.
struct Pacer {
    rate: Option<Rate>,
    next_start: Instant,
}

impl Pacer {
    fn charge(&mut self, now: Instant, bytes: u64) {
        if let Some(rate) = self.rate {
            self.next_start = self.next_start.max(now - BURST) + rate.time_for(1, bytes);
        }
    }

    fn correct(&mut self, charged_bytes: u64, bytes: u64) {
        if let Some(rate) = self.rate {
            self.next_start = self.next_start + rate.time_for(0, bytes) - rate.time_for(0, charged_bytes);
        }
    }
}

impl Rate {
    pub fn time_for(self, urls: usize, bytes: u64) -> Duration {
        let seconds = match self {
            Self::Urls(per_s) => urls as f64 / per_s,
            Self::Bytes(per_s) => bytes as f64 / per_s,
        };
        Duration::from_secs_f64(seconds.min(f64::from(u32::MAX)))
    }
}

impl FromStr for Rate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let amount = text.trim().trim_end_matches("/s");
        let bits = ["bit", "bps", "b"].into_iter().find_map(|unit| amount.strip_suffix(unit));
        let rate = match (amount.parse(), bits) {
            (Ok(urls), _) => Ok(Self::Urls(urls)),
            (_, Some(bits)) => parse_bytes(&format!("{bits}B")).map(|bits| Self::Bytes(bits as f64 / 8.0)),
            _ => parse_bytes(amount).map(|bytes| Self::Bytes(bytes as f64)),
        };
        let is_positive = |(Self::Urls(per_s) | Self::Bytes(per_s)): &Self| *per_s > 0.0;
        rate.ok().filter(is_positive).ok_or("give a rate above zero, such as 50/s, 20MB/s or 500Mbit/s")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_of_urls_bytes_or_bits() {
        assert_eq!("0.5/s".parse(), Ok(Rate::Urls(0.5)));
        assert_eq!("2MiB/s".parse(), Ok(Rate::Bytes(2_097_152.0)));
        for bits in ["8Mbit/s", "8 Mbps", "8Mb/s"] {
            assert_eq!(bits.parse(), Ok(Rate::Bytes(1e6)));
        }
        for wrong in ["", "0", "-1/s", "NaN", "0MB/s", "5/h"] {
            assert!(wrong.parse::<Rate>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_pacer_charges_the_true_size_and_saves_no_idle_time() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut pacer = Pacer { rate: Some(Rate::Bytes(100.0)), next_start: start };
        pacer.charge(start, 500);
        pacer.correct(500, 200);
        assert_eq!(pacer.next_start, start + 2 * second);
        pacer.charge(start + 60 * second, 100);
        assert_eq!(pacer.next_start, start + 61 * second - BURST);
    }
}
