#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod assets;
mod cache;
mod call;
mod code;
mod compiled;
mod content;
mod deploy;
mod metrics;
mod outbound;
mod pool;
mod program;
mod project;
mod record;
mod registry;
mod released;
mod settings;
mod store;
mod subrequest;
mod worker;

pub use self::{
    assets::{AssetSettings, IgnoredFiles},
    deploy::{Changed, Deployment, Edit, FunctionError, SCRIPT_BYTES_MAX, WASM_BYTES_MAX},
    metrics::Usage,
    project::Project,
    record::{Language, OnFailure, Options, Version, bucket_settings},
    registry::{Functions, NodeStatus, Parts, Status},
    settings::Settings,
    store::{Entry, KeyList, Namespace, VALUE_BYTES_MAX},
};
