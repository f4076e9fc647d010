//! `starling import`: translates the configurations of other programs into services with rules.

use std::path::PathBuf;

use clap::Subcommand;
use http::Uri;
use starling_app::config;
use starling_commands::{ClientError, DONE};
use starling_import::{Checks, cloudflare, lists::List, nginx};
use starling_proto::purge::{Catalog, kinds::REDIRECT};
use starling_rules::redirects::COUNT_MAX;
use starling_service::settings::ServiceSettings;
use starling_state::lists::{RedirectChange, RedirectPlan};

#[derive(Debug, Subcommand)]
pub(super) enum ImportCommand {
    /// Print the services for an nginx configuration, and report each line and each site on standard error
    #[command(
        after_help = "A line is translated, unnecessary or unsupported. The requests that reach an unsupported line go to --fallback.\nWithout one they get 503, and the command exits with 1.\n\nExample:\n  starling import nginx /etc/nginx/nginx.conf --fallback http://127.0.0.1:8080 --cache > services.toml"
    )]
    Nginx {
        /// A whole configuration, or the servers of one site
        file: PathBuf,
        /// The old nginx, which serves files and what is not translated: one http:// URL for HTTP, and one https:// URL for HTTPS
        #[arg(long, value_name = "URL")]
        fallback: Vec<String>,
        /// Import the servers of this `listen` address, for all clients [default: the public ones, preferably at 80 and 443]
        #[arg(long, value_name = "ADDRESS")]
        listen: Vec<String>,
        /// Cache files and public responses, by the preset `auto` [default: only what proxy_cache caches]
        #[arg(long)]
        cache: bool,
        /// Serve files from a bucket that `starling push` fills, as it does whenever there is no --fallback
        #[arg(long, conflicts_with = "fallback")]
        bucket: bool,
    },
    /// Print the service for the rulesets of a Cloudflare zone, and report each rule on standard error
    #[command(
        after_help = "Each rule is reported on standard error. One that cannot be translated and may protect something closes the\nrequests that it may match, or keeps them from the cache. The command then prints the service and exits with 1.\n\nExample:\n  starling import cloudflare --zone example.org --origin https://10.0.0.20 rulesets/*.json > site.toml"
    )]
    Cloudflare {
        /// Rulesets in JSON, as Cloudflare's API returns them; `-` is standard input
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// The zone's name; the service answers for it and its subdomains
        #[arg(long, value_name = "NAME")]
        zone: String,
        /// The zone's origin
        #[arg(long, value_name = "URL")]
        origin: Uri,
        /// The items of a list that rules name, as the API returns them; repeat it for each list and page
        #[arg(long = "list", value_name = "NAME=FILE")]
        lists: Vec<String>,
    },
}

pub(super) fn run(command: ImportCommand) -> Result<u8, ClientError> {
    let checks = Checks { draft: check_draft, definition: check_definition, redirects: check_redirects };
    match command {
        ImportCommand::Nginx { file, fallback, listen, cache, bucket: _ } => {
            nginx::run(&file, &nginx::Options { fallback, listen, cache }, checks)?;
        }
        ImportCommand::Cloudflare { files, zone, origin, lists } => {
            cloudflare::run(&zone, &origin, &files, &lists, checks)?;
        }
    }
    Ok(DONE)
}

fn check_draft(source: &str, text: &str) -> anyhow::Result<Vec<ServiceSettings>> {
    let (services, _) = config::parse_draft(source, text)?;
    Ok(services)
}

fn check_redirects(lists: &[List]) -> Result<(), String> {
    let all = || lists.iter().flat_map(|list| &list.redirects);
    // What fits in Base64 without compression needs no trial.
    let bytes: usize = all().map(|redirect| redirect.line().len() + 1).sum();
    if bytes <= REDIRECT.bytes_max / 4 * 3 && all().count() <= COUNT_MAX {
        return Ok(());
    }
    let catalog = Catalog::default();
    let plan = |list: &List| {
        RedirectChange { add: list.redirects.clone(), ..RedirectChange::default() }.plan(&catalog, &list.name)
    };
    let plans = lists.iter().map(plan).collect::<Result<Vec<_>, _>>()?;
    RedirectPlan::check_room(&plans, &catalog)
}

fn check_definition(name: &str, text: &str) -> anyhow::Result<()> {
    config::parse_service(name, &config::definition(name, text)?.text, u64::MAX)?;
    Ok(())
}
