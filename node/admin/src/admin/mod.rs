//! The admin listener: a JSON API under `/v1`, metrics, health checks, the dashboard, and the APIs of other vendors.
//!
//! [`routes`] is the table of all routes. The router, the token checks and the OpenAPI document follow from that table and
//! from the signatures of its handlers. Handlers reach the rest of the node through [`AdminState`].

mod analytics;
mod announce;
mod answers;
mod api;
mod audit;
mod audit_log;
mod auth;
mod backup;
mod blackholes;
mod buckets;
mod calls;
mod certificates;
mod check;
mod checker;
mod conditions;
mod connections;
mod connectors;
mod dashboard;
mod dashboard_service;
mod describe;
mod discovery;
mod dns;
mod doctor;
mod error;
mod extract;
mod faults;
mod functions;
mod grants;
mod handles;
mod hosts;
mod invites;
mod levels;
mod lists;
mod manual;
mod mesh;
mod mesh_settings;
mod metrics_listener;
mod node;
mod openapi;
mod operations;
mod origin_faults;
mod overview;
mod pages;
mod people;
mod plan;
mod purge;
mod records;
mod redirects;
mod remedy;
mod reports;
mod requests;
mod review;
mod roster;
mod router;
mod routes;
mod rules;
mod s3;
mod server;
mod services;
mod settings;
mod sign_in;
mod signing;
mod sigv4;
mod site_redirects;
mod state;
mod strangers;
mod team;
mod telemetry;
#[cfg(test)]
mod tests;
mod tokens;
mod usage;
mod vendors;
mod waf;
mod why;
mod zones;

// The signatures of most handlers have these.
use api::Api;
use auth::permit::Permit;
use conditions::{ETag, IfMatch};
use error::Answer;
use extract::{Empty, JsonBody, Params};

pub use checker::{Checker, HostCertificate};
pub use dashboard_service::{DASHBOARD, connect_dashboard};
pub use error::{ApiError, ControlError};
pub use handles::{
    Certificates, Cluster, Control, DnsTargets, Examine, Getter, KeyOf, Operation, SearchRequests,
};
pub use levels::without_rules;
pub use manual::{ManualFile, install_manual};
pub use metrics_listener::MetricsListener;
pub use operations::Operations;
pub use records::RecordMetrics;
pub use reports::{
    doctor::{Examination, ExaminationRequest},
    keys::ServiceKey,
    trial::request_of,
};
pub use review::{Reviewed, mesh_serves_dns};
pub use roster::REMOVE_TIMEOUT;
pub use server::{Admin, BindError};
pub use settings::{MetricsSettings, Settings};
pub use state::AdminState;

pub use starling_cluster::purges::{Applied, PurgeReceipt, PurgeRequest, Wait};
pub use starling_state::services::{CheckService, ServiceSource, ServiceView, ServiceViews};
pub use starling_state::settings::{Departure, DepartureState};
