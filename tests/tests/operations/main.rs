//! What operators connect to nodes: dashboards, certificate authorities, monitoring, systemd and purge clients.

mod analytics;
mod certificates;
mod monitoring;
mod service_manager;
mod telemetry;
mod vendors;
