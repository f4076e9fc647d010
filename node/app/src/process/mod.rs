//! The process in its operating system: the limit of open files, systemd notifications and the deadlock watchdog.

pub mod control;
pub mod open_files;
pub mod service_manager;
pub mod watchdog;
