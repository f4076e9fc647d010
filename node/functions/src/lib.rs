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

pub use starling_api::functions::{
    Language, NodeStatus, OnFailure, Options, SCRIPT_BYTES_MAX, Status, Usage, VALUE_BYTES_MAX, Version,
    WASM_BYTES_MAX,
};

pub use self::{
    assets::{AssetSettings, IgnoredFiles},
    deploy::{Changed, Deployment, Edit, FunctionError},
    project::Project,
    record::bucket_settings,
    registry::{Functions, Parts},
    settings::Settings,
    store::{Entry, KeyList, Namespace},
};
