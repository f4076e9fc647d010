//! `starling connect`: runs a connector beside an origin.

#[cfg(target_os = "linux")]
mod pages;

use clap::Args;
use futures_util::FutureExt;
use starling_agent::agent::{self, Target};
use starling_portable::proxy::Proxies;
use starling_proto::Authority;

use super::{ClientError, DONE, events, interruption};

/// Each connection in use takes two files.
const FILES_MAX: u64 = 32_768;

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling connect TOKEN --to http://localhost:3000\n  starling connect TOKEN --to unix:/run/app.sock --address www.example.org:443\n\nAfter SIGTERM or Ctrl-C it serves until the requests in progress have finished, for about 30 seconds at most.\nIt does not wait for WebSockets and event streams. A second signal ends it at once.\n\nExit codes: 0 stopped, 1 failed or revoked, 2 usage."
)]
pub struct ConnectOptions {
    /// The token of `starling connectors create`; the variable hides it from other users of this machine
    #[arg(env = "STARLING_CONNECT_TOKEN", hide_env_values = true)]
    token: String,
    /// The only server that the mesh can reach: `http://HOST:PORT`, `https://HOST:PORT`, `h2c://HOST:PORT` or `unix:/PATH`
    #[arg(long, value_name = "URL", env = "STARLING_CONNECT_TO")]
    to: Target,
    /// Also look for nodes here, such as at a site's name or a load balancer [repeatable]
    #[arg(long, value_name = "HOST:PORT", env = "STARLING_CONNECT_ADDRESS", value_delimiter = ',', value_parser = host_and_port)]
    address: Vec<String>,
    /// Reach the nodes through this HTTP proxy, except for the hosts in `NO_PROXY`; an empty value means none
    #[arg(long, value_name = "URL", env = "HTTPS_PROXY", hide_env_values = true)]
    proxy: Option<String>,
    /// Log events from this level on
    #[arg(long, value_name = "LEVEL", default_value = "info", value_parser = ["error", "warn", "info", "debug"])]
    log_level: String,
}

pub(super) async fn run(options: ConnectOptions) -> Result<u8, ClientError> {
    events::install(&options.log_level, false);
    // The token and the proxy are parsed here, because clap's errors would repeat their secrets.
    let options = agent::Options {
        token: options.token.parse().map_err(failed)?,
        target: options.to,
        addresses: options.address,
        proxies: Proxies::choose(options.proxy).map_err(failed)?,
        connections_max: rlimit::increase_nofile_limit(FILES_MAX).unwrap_or(FILES_MAX).min(FILES_MAX)
            as usize
            / 2,
    };
    let stopped = interruption()?.boxed();
    let first_signal = interruption()?;
    let second_signal = async {
        first_signal.await;
        interruption()?.await;
        Ok(DONE)
    };
    #[cfg(target_os = "linux")]
    pages::unmap_unchanged();
    tokio::select! {
        stopped = agent::run(options, stopped) => stopped.map(|()| DONE).map_err(failed),
        ended = second_signal => ended,
    }
}

fn failed(error: impl ToString) -> ClientError {
    ClientError::Failed(error.to_string())
}

fn host_and_port(text: &str) -> Result<String, &'static str> {
    let has_port = Authority::parse(text).is_some_and(|address| address.port().is_some());
    if has_port { Ok(text.to_owned()) } else { Err("write a host and a port, such as www.example.org:443") }
}
