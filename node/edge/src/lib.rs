#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod check;
mod content;
mod edge;
mod esi;
mod exit;
pub mod function;
mod hints;
mod inspect;
mod invalidation;
mod limits;
mod log;
mod metrics;
mod node;
mod origin;
mod peer;
mod pipeline;
mod prefetch;
mod protection;
pub mod released;
mod rules;
mod sources;
mod subrequest;
#[cfg(test)]
mod tests;
mod trial;
mod visit;
mod wanted;

pub use starling_api::why::{CachedCopy, Finding};
pub use starling_base::handler::{self as types, Scheme};
pub use starling_cache::{
    MeshParts, MeshSettings,
    writes::{PassedWrite, WrittenUrl},
};
pub use starling_outcomes::{
    advice::Advice,
    cache_result::Outcome,
    cookies,
    evidence::Evidence,
    latency,
    sampling::{Sample, Samples},
    service_counters::{Increase, OTHERS, ServiceCounters},
};
pub use starling_service::{
    rules::{ALL, Explanation, Protection, Rule, RuleReport, Simulator},
    service::{Service, Services, ServicesError},
    settings::ServiceSettings,
    staging::{Staged, StagedChange},
};

pub use self::{
    edge::{Edge, EdgeParts},
    inspect::{Inspection, InspectionWithEvidence, describe_selector},
    limits::{limiter::Bans, overload::OverloadSettings},
    log::counters::Counters,
    node::{AwaitsCertificate, ChallengeAnswers, PurgeGuard, PurgeObserver, ServiceCheck},
    wanted::Wanted,
};
