//! `starling deploy`: a project for Cloudflare Workers as one version of a function.

mod bundle;
mod project;
mod wrangler;

use std::{
    fmt::Display,
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::Value;
use starling_base::{output::complain, text::printable};
use starling_bucket::FUNCTIONS_SUFFIX;

use self::{project::Project, wrangler::Config};
use super::{
    Body, Client, ClientError, NETWORK_TIMEOUT, escape,
    functions::{CHANGE_TIMEOUT, OfService, Settings, report_change},
    push::Remote,
};

const CONCURRENCY: u8 = 16;

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  npm run build && starling deploy --service site\n  starling deploy apps/shop --env staging --service staging --secret API_KEY\n\n`starling functions rollback NAME` brings back the previous version with its assets.\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes do not run the version yet."
)]
pub(super) struct DeployOptions {
    /// The project's directory, or its Wrangler file
    #[arg(default_value = ".")]
    project: PathBuf,
    /// Use this environment of the Wrangler file
    #[arg(long, value_name = "NAME", env = "CLOUDFLARE_ENV")]
    env: Option<String>,
    /// The function [default: the name in the Wrangler file]
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    service: OfService,
    #[command(flatten)]
    settings: Settings,
}

/// A project whose file is read, and whose build command has run.
pub(super) struct Built(Config);

pub(super) async fn run(options: DeployOptions) -> Result<u8, ClientError> {
    let settings = options.settings.to_json()?;
    let built = Built::new(&options.project, options.env.as_deref())?;
    let (client, service) = options.service.locate().await?;
    // This finds a wrong service before the upload.
    client.get(&format!("/v1/services/{}", escape(&service)), NETWORK_TIMEOUT).await?;
    let name = options.name.as_deref().or(built.0.name.as_deref()).unwrap_or("main");
    let answer = built.deploy(client, (&service, name), settings).await?;
    Ok(report_change(&answer, options.service.client.json))
}

/// Whether a path names a project, and not one file of code.
pub(super) fn is_project(path: &Path) -> bool {
    path.is_dir() || wrangler::FILES.iter().any(|file| Path::new(file).extension() == path.extension())
}

impl Built {
    pub fn new(path: &Path, environment: Option<&str>) -> Result<Self, ClientError> {
        let config = Config::read(path, environment)?;
        bundle::build(&config)?;
        Ok(Self(config))
    }

    /// Uploads the assets that the mesh lacks, and makes the version.
    pub async fn deploy(
        &self,
        client: Client,
        (service, name): (&str, &str),
        settings: Value,
    ) -> Result<Value, ClientError> {
        let Project { request, blocks } = Project::read(&self.0, settings)?;
        let service = escape(service);
        let name = escape(name);
        let remote = Remote { client, base: format!("/v1/buckets/{service}{FUNCTIONS_SUFFIX}") };
        let commit = async || {
            let body = Body::json(&request);
            remote.client.put(&format!("/v1/functions/{service}/{name}/project"), body, CHANGE_TIMEOUT).await
        };
        remote.publish(&blocks, Some(CONCURRENCY), commit).await
    }
}

fn warn(text: impl Display) {
    complain(format_args!("starling: warning: {}", printable(&text.to_string())));
}
