//! `starling deploy`: a project for Cloudflare Workers or Pages as one version of a function.
//!
//! 1. [`discovery`] finds the Wrangler file, [`environment`] takes the keys of one environment, and [`wrangler`] reads them.
//! 2. The build command runs, and [`pages`] turns the output of a Pages project into a script with assets.
//! 3. [`destination`] decides which requests the function gets.
//! 4. [`project`] bundles the script, and uploads it with the assets.
//! 5. The mesh checks the version by real requests.

mod bundle;
mod destination;
mod discovery;
mod dotenv;
mod environment;
mod pages;
mod project;
mod route;
mod wrangler;

use std::{
    fmt::Display,
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::Value;
use starling_api::check::CHECK_TIMEOUT;
use starling_portable::{output::complain, text::printable};
use starling_proto::settings::formats::is_dns_name;

use self::{destination::Destination, wrangler::Config};
pub use self::{dotenv::local_secrets, project::Project, wrangler::Purpose};
use super::{
    Client, ClientError, NETWORK_TIMEOUT, escape,
    functions::{OfService, Settings, report_change},
    scratch::Scratch,
    services::path_of,
    show,
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  npm run build && starling deploy --service site\n  starling deploy apps/shop --env staging --service staging --secret API_KEY\n\n`starling functions rollback NAME` brings back the previous version with its assets.\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes do not run the version yet."
)]
pub struct DeployOptions {
    /// The project's directory, its Wrangler file, its script, or the output of a Pages project
    #[arg(default_value = ".")]
    project: PathBuf,
    /// Deploy this environment of the Wrangler file, as a function of its own
    #[arg(long, value_name = "NAME", env = "CLOUDFLARE_ENV")]
    env: Option<String>,
    /// The function [default: the name in the Wrangler file, or NAME-ENV for an environment]
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    service: OfService,
    #[command(flatten)]
    settings: Settings,
}

/// A project whose file is read, and whose build command has run.
pub struct Built {
    pub config: Config,
    /// Holds the script that was compiled from Pages Functions.
    _compiled: Option<Scratch>,
}

pub(super) async fn run(options: DeployOptions) -> Result<u8, ClientError> {
    let mut settings = options.settings.to_json()?;
    let built = Built::new(&options.project, options.env.as_deref(), Purpose::Deploy)?;
    let config = &built.config;
    let name = options.name.as_ref().unwrap_or(&config.environment.function);
    if config.secrets.as_ref().is_some_and(|secrets| !secrets.required.is_empty()) {
        warn("`secrets` has no effect: give them with --secret");
    }

    let (client, service) = options.service.locate().await?;
    let destination = Destination::fetch(client, service).await?;
    let current = destination.functions.get(name);
    if let Some(owner) = config.environment.claim(name, current)? {
        settings["variables"][environment::OWNER] = owner.into();
    }
    let when = destination.condition(config, name, options.settings.when)?;
    settings["when"] = when.clone().into();
    let when = when.or_else(|| current?.when.clone());
    let project = Project::read(config, settings, current)?;

    // The bundler has blocked this thread, so the first client would not know that the node has closed its idle connection.
    let connection = &options.service.client;
    let mut change = project.upload(Client::new(connection)?, &destination.service, name).await?;

    let report = check(Client::new(connection)?, &destination, when.as_deref(), config.script_path());
    if connection.json {
        if let Some(report) = report.await
            && let Some(members) = change.as_object_mut()
        {
            members.insert("check".to_owned(), report);
        }
        return Ok(report_change(&change, connection.json));
    }
    let code = report_change(&change, connection.json);
    if let Some(report) = report.await {
        show::print(&report, connection.json, show::check);
    }
    Ok(code)
}

/// Lets the mesh request a page that the function gets: by its first route, and where possible by a path of its script. A function
/// that has neither gets the front pages of all hosts.
async fn check(
    client: Client,
    destination: &Destination,
    when: Option<&str>,
    script_path: Option<&str>,
) -> Option<Value> {
    let routes = when.and_then(route::from_condition);
    let mut page = destination.hosts.first().map(String::as_str).zip(script_path);
    if let Some(routes) = &routes {
        page = routes.iter().find_map(|route| {
            let path = script_path.filter(|path| route.has_path(path)).unwrap_or(route.stem());
            Some((destination.host_for(route)?, path))
        });
        if page.is_none() {
            warn("the version is not checked, since it gets no requests");
            return None;
        }
    }

    let mut query = String::new();
    if let Some((host, path)) = page {
        // `*example.org` matches that host itself.
        let host = host.strip_prefix('*').filter(|name| is_dns_name(name)).unwrap_or(host);
        query = format!("?page={}{}", escape(host), escape(path));
    }
    let path = format!("{}/check{query}", path_of(&destination.service));
    let why = match client.get(&path, CHECK_TIMEOUT + NETWORK_TIMEOUT).await {
        Ok(report) => return Some(report),
        Err(ClientError::Refused { code, .. }) if code == "query" => {
            "the node runs an earlier release".to_owned()
        }
        Err(error) => error.to_string(),
    };
    warn(format_args!("the version runs, but is not checked: {why}"));
    None
}

/// Whether a path names a project, and not one file of code.
pub fn is_project(path: &Path) -> bool {
    path.is_dir() || discovery::FILES.iter().any(|file| Path::new(file).extension() == path.extension())
}

impl Built {
    pub fn new(path: &Path, environment: Option<&str>, purpose: Purpose) -> Result<Self, ClientError> {
        let mut config = Config::read(path, environment, purpose)?;
        bundle::build(&config)?;
        let compiled = pages::convert(&mut config)?;
        Ok(Self { config, _compiled: compiled })
    }
}

fn warn(text: impl Display) {
    complain(format_args!("starling: warning: {}", printable(&text.to_string())));
}
