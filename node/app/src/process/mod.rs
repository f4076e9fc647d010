//! The process in its operating system: the limit of open files, huge pages, systemd notifications and the deadlock watchdog.

pub mod control;
pub mod huge_pages;
pub mod open_files;
pub mod service_manager;
pub mod watchdog;
