//! What operators connect to nodes: applications, dashboards, certificate authorities, monitoring, systemd and purge clients.

mod analytics;
mod applications;
mod certificates;
mod containers;
mod fleet;
mod functions;
mod memory;
mod mirrors;
mod monitoring;
mod scripts;
mod service_manager;
mod telemetry;
mod vendors;
mod visitors;
mod waf;
