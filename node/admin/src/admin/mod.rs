//! The admin listener: a JSON API under `/v1`, metrics, health checks, the dashboard, and the APIs of other vendors.
//!
//! [`routes`] is the table of all routes. The router, the token checks and the OpenAPI document follow from that table and
//! from the signatures of its handlers. Handlers reach the rest of the node through [`AdminState`].

mod aliases;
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
mod urls;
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

pub use aliases::add_route_aliases;
pub use audit_log::AuditReport;
pub use backup::{Backup, Restored, SavedRecord};
pub use blackholes::{BlackholeStatus, Blackholes};
pub use calls::span;
pub use certificates::{CERTIFICATE_TIMEOUT, CertificateList, CertificateSet};
pub use check::outcome::CheckState;
pub use check::report::{CHECK_TIMEOUT, CheckReport, CheckResult};
pub use checker::{Checker, HostCertificate};
pub use connectors::ConnectorList;
pub use dashboard_service::{DASHBOARD, connect_dashboard};
pub use doctor::DIAGNOSIS_TIMEOUT;
pub use error::{ApiError, ControlError, ErrorBody};
pub use functions::{FunctionChange, FunctionsReport};
pub use grants::ServiceGrant;
pub use handles::{
    Certificates, Cluster, Control, DnsTargets, Examine, Getter, KeyOf, Operation, SearchRequests,
};
pub use invites::{InviteList, InviteStatus, NewInvite};
pub use levels::without_rules;
pub use lists::{ListChange, ListEntries, ListsReport};
pub use manual::{ManualFile, install_manual};
pub use mesh::{PeerState, PeerStatus, PeersReport, RingNode, RingReport};
pub use mesh_settings::{SettingChange, SettingStatus, SettingsChange, SettingsReport};
pub use metrics_listener::MetricsListener;
pub use node::{WARM_PEER, WARM_TIMEOUT};
pub use operations::Operations;
pub use purge::preview::{NodePreview, OriginLoad, PurgePreview};
pub use records::{RecordConflict, RecordKind, RecordMetrics, RecordsReport};
pub use reports::{
    certificates::{CertificateSource, CertificateStatus, PendingCertificate, PendingState},
    doctor::{Diagnosis, Examination, ExaminationRequest, ExaminedNode, Finding, Severity},
    keys::ServiceKey,
    purges::{PopApplied, PurgeBody, ReceiptList, ReceiptReport, WarmBody, WarmResult},
    routes::{
        DrainBody, DrainState, DrainStatus, FlowsReport, Passing, PassingState, PopStatus, RoutesReport,
    },
    status::{
        CacheStatus, MemoryStatus, MeshStatus, OriginStatus, PathStatus, ProblemReport, RegionStatus,
        StatusReport, StoreStatus,
    },
    trial::TrialRequest,
};
pub use review::{Reviewed, mesh_serves_dns};
pub use roster::{REMOVE_TIMEOUT, Recovery, RegionList};
pub use rules::RulesReport;
pub use server::{Admin, BindError};
pub use services::{
    ServiceList, ServiceStatus,
    apply::ApplyReport,
    change::ServiceSet,
    staged::StagedStatus,
    versions::{ServiceDiff, ServiceHistory},
};
pub use settings::{MetricsSettings, Settings};
pub use state::AdminState;
pub use telemetry::AlertTest;
pub use tokens::{TokenChange, TokenStatus};
pub use urls::{TargetUrl, target_url};
pub use waf::matches::{WafMatches, WafSuggestions};
pub use waf::{WafChange, WafReport};
pub use why::{WhyReport, WhyReportWithRule};
pub use zones::{ZoneChange, ZoneStatus, ZonesReport};

pub use starling_cluster::purges::{Applied, PurgeReceipt, PurgeRequest, Wait};
pub use starling_state::services::{CheckService, ServiceSource, ServiceView, ServiceViews};
pub use starling_state::settings::{Departure, DepartureState};
