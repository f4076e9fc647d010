//! Runs a node as a process: signals, the watchdog and readiness notifications.

use std::net::SocketAddr;

use anyhow::Context;
use serde_json::json;
use starling_base::output::print_line;
use tokio::{
    runtime::{Handle, Runtime},
    signal::unix::{SignalKind, signal},
};

use super::{Addresses, Applied, Running};
use crate::{
    config::{Config, LogFormat, Sources},
    process::{
        control, huge_pages, open_files,
        service_manager::{self, KeepAlive},
        watchdog::Watchdog,
    },
};

/// Runs a node until it is told to stop by SIGTERM or SIGINT, and drains it.
///
/// SIGHUP reloads the configuration from `sources`: see [`super::reload`]. Only a failed start returns an error, and it leaves
/// nothing open.
pub async fn run(mut config: Config, sources: Sources) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM cannot be handled")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT cannot be handled")?;
    let mut hangup = signal(SignalKind::hangup()).context("SIGHUP cannot be handled")?;

    let sources = (sources, Applied::new(&config));
    let is_json = config.log.format == LogFormat::Json;
    let _watchdog = Watchdog::start(&Handle::current()).context("the watchdog cannot start")?;
    let _keep_alive = KeepAlive::start(&Handle::current());
    let limits = &mut config.front.limits;
    limits.connections_max = open_files::raise(limits.connections_max);
    huge_pages::avoid_if_small();
    let node = Running::start_from(config, Some(sources)).await?;
    announce(node.addresses(), is_json);
    print_line(if is_json { r#"{"message":"ready"}"# } else { "ready" });
    tracing::info!("ready");
    service_manager::ready("ready");
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => {
                tracing::info!("the node stops after the requests in progress; press Ctrl-C again to stop at once");
                break;
            }
            _ = hangup.recv() => node.reload().await,
        }
    }
    service_manager::stopping(node.stop_limit());
    tokio::select! {
        () = node.stop() => tracing::info!("stopped"),
        _ = interrupt.recv() => tracing::warn!("a second signal aborts the requests in progress"),
    }
    Ok(())
}

/// Waits for [`run`]. The crate that polls a future compiles it, so this crate compiles the node while another core compiles the
/// commands.
pub fn run_on(runtime: &Runtime, config: Config, sources: Sources) -> anyhow::Result<()> {
    let (is_alone, node) = (config.mesh.is_none(), Box::pin(run(config, sources)));
    if is_alone {
        return runtime.block_on(node);
    }
    control::block_on(runtime, node).context("the threads of the control plane cannot start")?
}

/// Prints each listener's address, so that a caller that asked for port 0 learns the real port.
fn announce(addresses: &Addresses, is_json: bool) {
    let mesh: Vec<SocketAddr> = addresses.mesh.into_iter().collect();
    let all = [
        ("http", &addresses.http),
        ("https", &addresses.https),
        ("admin", &addresses.admin),
        ("mesh", &mesh),
        ("dns", &addresses.dns),
    ];
    for (kind, addresses) in all {
        for address in addresses {
            print_line(match is_json {
                true => json!({ "message": "listening", "listener": kind, "address": address }).to_string(),
                false => format!("listening {kind}={address}"),
            });
            tracing::info!(%address, "listening for {kind}");
        }
    }
}
