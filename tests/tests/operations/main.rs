//! What operators connect to nodes: applications, dashboards, certificate authorities, monitoring, systemd and purge clients.

mod analytics;
mod applications;
mod certificates;
mod client;
mod connectors;
mod containers;
mod credentials;
mod fleet;
mod functions;
mod grants;
mod memory;
mod mirrors;
mod monitoring;
mod people;
mod restarts;
mod scripts;
mod service_manager;
mod telemetry;
mod usage;
mod vendors;
mod visitors;
mod waf;
