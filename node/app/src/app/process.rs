//! Runs a node as a process: signals, restarts, the watchdog and readiness notifications.

use std::{net::SocketAddr, path::PathBuf};

use anyhow::Context;
use futures_util::{FutureExt, future::OptionFuture};
use serde_json::json;
use starling_api::routes::DrainBody;
use starling_base::{
    channels::seen,
    listen::{PassedSocket, inherited},
    output::{is_journal, print_line},
    tasks::Tasks,
};
use starling_front::Http3;
use tokio::{
    runtime::{Handle, Runtime},
    signal::unix::{Signal, SignalKind, signal},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use super::{Addresses, Running, reload::Started};
use crate::{
    config::{Config, LogFormat, Sources},
    process::{
        control, huge_pages, open_files,
        service_manager::{self, KeepAlive},
        watchdog::Watchdog,
    },
    restart::{Inheritance, Progress, Request, Requests, Successor, former},
    routing::set_draining,
};

/// Runs a node until it is told to stop by SIGTERM or SIGINT, and drains it.
///
/// SIGHUP reloads the configuration from `sources`: see [`super::reload`]. Only a failed start returns an error, and it leaves
/// nothing open.
pub async fn run(config: Config, sources: Sources) -> anyhow::Result<()> {
    serve(config, sources, None).await
}

/// Waits for [`run`].
pub fn run_on(runtime: &Runtime, config: Config, sources: Sources) -> anyhow::Result<()> {
    block_on(runtime, config, sources, None)
}

/// Runs `starling node`, which can also take over from another process, and hand over to the next.
pub fn run_command(
    runtime: &Runtime,
    config: Config,
    sources: Sources,
    inheritance: &mut Inheritance,
) -> anyhow::Result<()> {
    inheritance.await_turn(&config)?;
    block_on(runtime, config, sources, Some(inheritance))
}

/// The crate that polls a future compiles it, so this crate compiles the node while another core compiles the commands.
fn block_on(
    runtime: &Runtime,
    config: Config,
    sources: Sources,
    inheritance: Option<&mut Inheritance>,
) -> anyhow::Result<()> {
    let (is_alone, node) = (config.mesh.is_none(), Box::pin(serve(config, sources, inheritance)));
    if is_alone {
        return runtime.block_on(node);
    }
    control::block_on(runtime, node).context("the threads of the control plane cannot start")?
}

async fn serve(
    mut config: Config,
    sources: Sources,
    inheritance: Option<&mut Inheritance>,
) -> anyhow::Result<()> {
    let mut process = Process::new(&config)?;
    let _watchdog = Watchdog::start(&Handle::current()).context("the watchdog cannot start")?;
    let _keep_alive = KeepAlive::start(&Handle::current());
    huge_pages::avoid_if_small(config.store.memory_bytes_max);
    let started = Started::new(sources, &mut config);
    let node =
        Process::start(config, started, inheritance.as_deref().map_or(&[], Inheritance::sockets)).await?;
    if let Some(inheritance) = inheritance {
        process.listen(&node);
        if let Some(report_ready) = inheritance.report_start() {
            let mut has_started = node.core.has_started.subscribe();
            node.core.tasks.start_until(&node.core.stop, async move {
                if seen(&mut has_started, |has_started| *has_started).await.is_ok() {
                    report_ready();
                }
            });
        }
    }
    process.report_ready(&node);
    let ended = process.serve(node).await;
    process.finish_retired().await;
    ended
}

struct Process {
    log_format: LogFormat,
    data: PathBuf,
    requests: Option<Requests>,
    /// The nodes that only finish their responses. A failed restart leaves one beside the running node, and one that
    /// succeeds adds the wait for its successor.
    retired: JoinSet<()>,
    stopping: CancellationToken,
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    reopen: Signal,
}

impl Process {
    fn new(config: &Config) -> anyhow::Result<Self> {
        Ok(Self {
            log_format: config.log.format,
            data: config.node.data.clone(),
            requests: None,
            retired: JoinSet::new(),
            stopping: CancellationToken::new(),
            terminate: signal(SignalKind::terminate()).context("SIGTERM cannot be handled")?,
            interrupt: signal(SignalKind::interrupt()).context("SIGINT cannot be handled")?,
            hangup: signal(SignalKind::hangup()).context("SIGHUP cannot be handled")?,
            reopen: signal(SignalKind::user_defined1()).context("SIGUSR1 cannot be handled")?,
        })
    }

    async fn start(
        mut config: Config,
        started: Started,
        sockets: &[PassedSocket],
    ) -> anyhow::Result<Running> {
        let limits = &mut config.front.limits;
        limits.connections_max = open_files::raise(limits.connections_max);
        if config.front.http3 == Http3::IfFree
            && sockets.iter().any(|passed| passed.blocks_udp(&config.front.https))
        {
            // The restart must fail, instead of losing HTTP/3 until the next one.
            config.front.http3 = Http3::On;
        }
        inherited::adopt(
            sockets,
            &[&config.front.http[..], &config.front.https, &config.admin.listen].concat(),
        );
        let node = Box::pin(Running::start_from(config, Some(started))).await;
        inherited::close_unclaimed();
        node
    }

    /// Takes the requests of `starling restart`, and the messages of former processes.
    fn listen(&mut self, node: &Running) {
        self.requests = Requests::listen(&self.data);
        let core = &node.core;
        let current = former::Current {
            edge: core.edge.clone(),
            records: core.records.clone(),
            trust: core.trust.clone(),
        };
        core.tasks.start_until(&node.stop_admin, former::receive(self.data.clone(), current));
    }

    fn report_ready(&self, node: &Running) {
        let is_json = self.log_format == LogFormat::Json;
        service_manager::keep_listeners(&node.sockets.clients);
        announce(node.addresses(), is_json);
        // Scripts wait for the exact line `ready`, and may read no further.
        if let Some(awaited) = awaited(node) {
            print_line(if is_json {
                json!({ "message": "waiting", "for": awaited }).to_string()
            } else {
                format!("waiting for {awaited}")
            });
        }
        print_line(if is_json { r#"{"message":"ready"}"# } else { "ready" });
        tracing::info!("ready");
        service_manager::ready("ready");
    }

    /// Returns when the node has stopped, or another process runs it.
    async fn serve(&mut self, mut node: Running) -> anyhow::Result<()> {
        loop {
            let request = OptionFuture::from(self.requests.as_ref().map(Requests::next));
            tokio::select! {
                _ = self.terminate.recv() => break,
                _ = self.interrupt.recv() => {
                    tracing::info!("the node stops after the requests in progress; press Ctrl-C again to stop at once");
                    break;
                }
                _ = self.hangup.recv() => node.reload().await,
                _ = self.reopen.recv() => node.core.access_log.reopen(),
                Some(request) = request => match Box::pin(self.restart(node, request)).await? {
                    Some(running) => node = running,
                    None => return Ok(()),
                },
            }
        }
        self.requests = None;
        self.stopping.cancel();
        service_manager::stopping(node.stop_limit());
        tokio::select! {
            () = node.stop() => tracing::info!("stopped"),
            _ = self.interrupt.recv() => {
                tracing::warn!("a second signal aborts the requests in progress");
                self.retired.abort_all();
            }
        }
        Ok(())
    }

    /// Returns the node that this process goes on with, if the new process fails.
    async fn restart(&mut self, mut node: Running, request: Request) -> anyhow::Result<Option<Running>> {
        let successor = match async { Successor::check(node.copy_sockets()?).await }.await {
            Ok(successor) => successor,
            Err(error) => {
                request.refuse(&error);
                return Ok(Some(node));
            }
        };
        request.tell(&Progress::Checked);
        node.core.audit.record_own("restart", None, format!("by the local user {}", request.user));
        let was_draining = *node.core.draining.borrow();
        node.hand_over(self.data.clone()).await;
        // The admin API has taken reloads until now.
        let (config, started) = node.reload.fallback().expect("the node of a process has sources");
        self.requests = None;
        let mesh_address = node.addresses.mesh;
        // Other nodes pass on the packets of this process's connections also while no process runs the node.
        let _until_started = node.moved.hand_over_at_drop();
        self.retired.spawn(node.retire(config.machine.overlap_timeout, self.stopping.clone()));

        let Err(error) = successor.start(mesh_address).await else {
            // A stop that was ordered meanwhile is meant for the whole service.
            if self.terminate.recv().now_or_never().is_some() {
                successor.terminate();
                self.stopping.cancel();
            }
            tracing::info!(
                pid = successor.pid,
                "a new process runs the node, and this one finishes its responses"
            );
            // A loop over all machines must not take the next node out of its load balancer before this one is back.
            self.retired.spawn(async move {
                if !successor.becomes_ready().await {
                    request.tell(&Progress::NotReady);
                }
                request.tell(&Progress::Done { pid: successor.pid });
            });
            return Ok(None);
        };
        match Self::start(config, started, &successor.sockets).await {
            Ok(node) => {
                if was_draining {
                    let (routes, drain) =
                        (node.routing.reloader().routes(), DrainBody { pop: false, force: true });
                    // It fails only for a node that stops.
                    let _ = set_draining(routes, node.core.draining.clone(), true, drain).await;
                }
                self.listen(&node);
                self.report_ready(&node);
                request.refuse(&error);
                Ok(Some(node))
            }
            Err(own) => {
                successor.sockets.iter().for_each(PassedSocket::refuse);
                // The service manager starts the node again once this process has ended.
                self.stopping.cancel();
                let own = own
                    .context(format!("the new process has failed ({error:#}), and the former cannot go on"));
                request.tell(&Progress::Failed { cause: format!("{own:#}") });
                Err(own)
            }
        }
    }

    async fn finish_retired(&mut self) {
        while !self.retired.is_empty() {
            tokio::select! {
                _ = self.retired.join_next() => {}
                _ = self.terminate.recv() => self.stopping.cancel(),
                _ = self.interrupt.recv() => return,
            }
        }
    }
}

/// What a node that takes requests still waits for, for how long, and what it cannot do until then.
fn awaited(node: &Running) -> Option<String> {
    let replication = &node.core.mesh.as_ref()?.replication;
    if let Some(delay) = replication.group.founding_delay() {
        return Some(format!(
            "a mesh that knows this node, for {} s at most: until then it has no hits and takes no changes",
            delay.as_secs()
        ));
    }
    if replication.trust.is_caught_up() {
        return None;
    }
    Some("its region, usually for a few seconds: until it has caught up it has no hits".to_owned())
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
            // The journal has both streams.
            if !is_journal() {
                tracing::info!(%address, "listening for {kind}");
            }
        }
    }
}
