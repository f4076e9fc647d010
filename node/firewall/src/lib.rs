#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod body;
mod event;
mod exclusion;
mod exemptions;
mod history;
mod inspect;
mod metrics;
mod policy;
mod set;
mod settings;
mod stored;
mod suggest;

pub use starling_api::waf::{Event, Match, exclusion::Exclusion};
pub use starling_inputs::waf::Files;

pub use self::{
    exemptions::Exemptions,
    history::{ClientCounts, Inspected, Observed},
    inspect::{Firewall, Outgoing, Refusal},
    set::Set,
    settings::{Mode, Settings},
    stored::{EXCLUSIONS, SETS},
    suggest::{Criteria, Refused, Suggestion, Suggestions, refused, suggest},
};
