//! `starling import`: translates the configurations of other programs into services with rules.

pub(super) mod cloudflare;
mod nginx;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{DONE, rules};

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Print the services for an nginx configuration, and report each line and each site on standard error
    #[command(
        after_help = "A line is translated, unnecessary or unsupported. The requests that reach an unsupported line go to --fallback.\nWithout one they get 503, and the command exits with 1.\n\nExample:\n  starling import nginx /etc/nginx/nginx.conf --fallback http://127.0.0.1:8080 > services.toml"
    )]
    Nginx {
        /// A whole configuration, or the servers of one site
        file: PathBuf,
    },
}

// Further flags of `import nginx`. A doc comment would replace the command's summary.
#[derive(Debug, Default, Args)]
pub(super) struct NginxFlags {
    /// The old nginx, which serves what is not translated: one http:// URL for HTTP, and one https:// URL for HTTPS
    #[arg(long, value_name = "URL")]
    fallback: Vec<String>,
    /// Import the servers of this `listen` address, for all clients [default: the public ones, preferably at 80 and 443]
    #[arg(long, value_name = "ADDRESS")]
    listen: Vec<String>,
}

pub(super) fn run(ImportCommand::Nginx { file }: &ImportCommand, flags: &NginxFlags) -> u8 {
    nginx::run(file, &flags.fallback, &flags.listen).map_or_else(|error| rules::failed(&error), |()| DONE)
}
