//! `starling routes`, `drain` and `undrain`, the health-check sidecars that pass routes to BIRD or ExaBGP, and the
//! helper for the kernel's filter.

use std::{
    fs::File as StdFile,
    io,
    os::fd::AsFd,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Args;
use http::StatusCode;
use serde_json::{Value, json};
use starling_admin::admin::{DrainState, DrainStatus};
use starling_anycast::{
    Sidecar, bird, exabgp,
    sidecar::{self, NoAnswer},
};
use starling_app::config::{self, Announcer, ConfigError, SidecarSettings, Sources, flags::KeyOptions};
use starling_base::output::complain;
use starling_proto::{settings::units::parse_duration, traffic::Advert};
use tokio::{fs::File, sync::watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, TIMED_OUT, events::log_to_stderr, show,
};

/// The interval at which `drain --wait` polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const QUIET_TIMEOUT: Duration = Duration::from_secs(10);
/// The check looks at every block of the node.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling routes\n  starling routes --bird --config /etc/starling.toml\n  starling routes --exabgp --config /etc/starling.toml   (run by ExaBGP)"
)]
pub struct RoutesOptions {
    /// Run as BIRD's sidecar: keep its include file in step with the node, and empty it when the node is silent
    #[arg(long, requires = "config", conflicts_with = "exabgp")]
    pub bird: bool,
    /// Run as an ExaBGP process: announce the node's routes, and withdraw them when the node is silent
    #[arg(long, requires = "config")]
    pub exabgp: bool,
    /// The node's configuration. A sidecar reads only its announcer's table, `anycast.ask`, `anycast.prefixes`,
    /// `node.admin` (without --admin), and the log level and format
    #[arg(long, value_name = "FILE", env = "STARLING_CONFIG")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub client: ClientOptions,
    #[command(flatten, next_help_heading = "Sidecar options")]
    pub keys: KeyOptions,
}

#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 it drains (with --wait: it may be taken away), 1 refused or staged, 2 usage, 3 not drained in time."
)]
pub struct DrainOptions {
    /// Drain the node's whole PoP
    #[arg(long)]
    pub pop: bool,
    /// Drain even if the neighbours lack the capacity; the mesh's last route is still kept
    #[arg(long)]
    pub force: bool,
    /// Wait until the routes are withdrawn, the mesh can do without the node, and its client connections have ended
    #[arg(long)]
    pub wait: bool,
    /// The longest wait
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Args, Debug)]
pub struct UndrainOptions {
    /// End the drain of the whole PoP
    #[arg(long)]
    pub pop: bool,
    #[command(flatten)]
    pub client: ClientOptions,
}

pub(super) async fn drain(options: DrainOptions) -> Result<u8, ClientError> {
    let client = Client::of_one_node(&options.client)?;
    let body = json!({ "pop": options.pop, "force": options.force });
    let mut answer = client.post("/v1/drain", &body, NETWORK_TIMEOUT).await?;
    let begun = Instant::now();
    let field = if options.pop { "drain_pop" } else { "drain_node" };
    let mut progress = Progress::default();
    while options.wait && state(&answer) != DrainState::Drained {
        if begun.elapsed() >= options.timeout {
            show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
            return Ok(TIMED_OUT);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let routes = match client.get("/v1/routes", NETWORK_TIMEOUT).await {
            Err(error) if error.is_transient() => continue,
            routes => routes?,
        };
        if routes["decider"].as_str().is_none_or(str::is_empty) {
            await_quiet(&client).await?;
            break;
        }
        answer = routes[field].clone();
        progress.show(own_connections(&routes));
        if state(&answer) == DrainState::Off {
            complain("starling: somebody has ended the drain");
            return Ok(FAILED);
        }
    }
    let is_node_awaited = options.wait && !options.pop;
    let is_needed = is_node_awaited && !await_removable(&client, begun + options.timeout).await?;
    if is_node_awaited && state(&answer) == DrainState::Drained {
        await_connections(&client, begun + options.timeout, progress).await?;
    }
    show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
    Ok(match state(&answer) {
        DrainState::Staged => FAILED,
        _ if is_needed => TIMED_OUT,
        _ => DONE,
    })
}

/// Waits for the connections that have outlived the node's routes. A WebSocket may never end, so the deadline is no failure.
async fn await_connections(
    client: &Client,
    deadline: Instant,
    mut progress: Progress,
) -> Result<(), ClientError> {
    loop {
        let count = match client.get("/v1/routes", NETWORK_TIMEOUT).await {
            Err(error) if error.is_transient() && Instant::now() < deadline => None,
            routes => Some(own_connections(&routes?)),
        };
        match count {
            Some(0) => return Ok(()),
            Some(count) if Instant::now() >= deadline => {
                complain(format_args!(
                    "starling: the node still has {}, which a stop would break",
                    connections(count)
                ));
                return Ok(());
            }
            Some(count) => progress.show(count),
            None => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An earlier release reports none.
fn own_connections(routes: &Value) -> u64 {
    routes["flows"]["own_connections"].as_u64().unwrap_or(0)
}

fn connections(count: u64) -> String {
    format!("{count} client {}", if count == 1 { "connection" } else { "connections" })
}

/// The number of connections that a drain has last shown, and when.
#[derive(Default)]
struct Progress(Option<(u64, Instant)>);

impl Progress {
    fn show(&mut self, count: u64) {
        if count > 0 && self.0.is_none_or(|(shown, at)| shown != count && at.elapsed() >= PROGRESS_INTERVAL) {
            complain(format_args!("starling: waiting, the node has {}", connections(count)));
            self.0 = Some((count, Instant::now()));
        }
    }
}

/// Without routes, a load balancer must notice `/readyz`. Its own checks may be requests, so this waits only briefly.
async fn await_quiet(client: &Client) -> Result<(), ClientError> {
    let begun = Instant::now();
    let mut before = Value::Null;
    while begun.elapsed() < QUIET_TIMEOUT {
        let requests = client.get("/v1/status", NETWORK_TIMEOUT).await?["cache"]["requests"].take();
        if std::mem::replace(&mut before, requests) == before {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns false if the mesh still needs the node at the deadline. It prints each new reason.
async fn await_removable(client: &Client, deadline: Instant) -> Result<bool, ClientError> {
    let mut reason = String::new();
    loop {
        match client.get("/v1/removable", CHECK_TIMEOUT).await {
            // The mesh needs its signer only to admit machines and renew tickets, so it can wait for a reboot.
            Err(ClientError::Refused { code, .. }) if code == "last-signer" => {
                complain(format_args!(
                    "starling: this node may restart, but is not removable, because no other live node holds the cluster key; before it \
                     goes for good, {}",
                    starling_state::invites::SHARE_KEY
                ));
                return Ok(true);
            }
            Err(error) if error.is_transient() => {
                if std::mem::replace(&mut reason, error.to_string()) != reason {
                    complain(format_args!("starling: {reason}"));
                }
            }
            // An earlier release has no such check.
            Ok(_) | Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => return Ok(true),
            Err(error) => return Err(error),
        }
        if Instant::now() >= deadline {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn undrain(options: UndrainOptions) -> Result<u8, ClientError> {
    let body = json!({ "pop": options.pop });
    let answer = Client::of_one_node(&options.client)?.post("/v1/undrain", &body, NETWORK_TIMEOUT).await?;
    show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
    Ok(DONE)
}

fn state(answer: &Value) -> DrainState {
    serde_json::from_value::<DrainStatus>(answer.clone()).map(|status| status.state).unwrap_or_default()
}

pub(super) async fn run(mut options: RoutesOptions) -> Result<u8, ClientError> {
    if !options.bird && !options.exabgp {
        return super::get_and_print(&options.client, "/v1/routes", show::routes).await;
    }
    let SidecarSettings { sidecar, ask, log } = match load_sidecar(&mut options) {
        Ok(settings) => settings,
        Err(error) => {
            complain(error);
            return Ok(FAILED);
        }
    };
    log_to_stderr(&log);
    let client = Arc::new(Client::new(&options.client)?);
    let stop = CancellationToken::new();
    let tasks = TaskTracker::new();
    let (adverts, mut wanted) = watch::channel(Arc::default());
    let limit = Duration::from_millis(ask.silence_ms);
    let poll = move || {
        let client = Arc::clone(&client);
        async move {
            let answer = client.get("/v1/routes/adverts", limit).await.map_err(|error| match &error {
                ClientError::Unreachable { reason, is_refused: true, .. } => NoAnswer::Gone(reason.clone()),
                _ => NoAnswer::Missing(error.to_string()),
            })?;
            serde_json::from_value::<Vec<Advert>>(answer)
                .map_err(|error| NoAnswer::Missing(error.to_string()))
        }
    };
    tasks.spawn(sidecar::watch(poll, ask, adverts, stop.clone()));
    tasks.spawn(ended(stop.clone()));
    tasks.close();
    // The sidecar waits for the first poll's result, so that its restart does not flap the routes.
    let _ = wanted.changed().await;
    let is_done = match sidecar {
        Sidecar::Bird(settings) => {
            let (state, _) = watch::channel(bird::BirdState::default());
            bird::run(settings, wanted, state, stop.clone()).await
        }
        Sidecar::ExaBgp(settings) => {
            // After a fault the sidecar must fail, so that ExaBGP restarts it.
            let unusable =
                |error| ClientError::Failed(format!("standard input and output cannot be used: {error}"));
            let from = own(io::stdin()).map_err(unusable)?;
            let to = own(io::stdout()).map_err(unusable)?;
            let ended = exabgp::run(&settings, from, to, wanted, stop.clone()).await;
            ended.map_err(|error| ClientError::Failed(error.to_string()))?;
            true
        }
    };
    stop.cancel();
    Ok(if is_done { DONE } else { FAILED })
}

/// Runs the helper that loads the kernel's filter.
pub(super) fn serve_filter() -> Result<u8, ClientError> {
    let socket = io::stdin().as_fd().try_clone_to_owned().map_err(ClientError::Runtime)?;
    starling_filter::serve(socket).map_err(|error| ClientError::Failed(format!("{error:#}")))?;
    Ok(DONE)
}

/// Loads the sidecar's settings and the address of its node.
fn load_sidecar(options: &mut RoutesOptions) -> Result<SidecarSettings, ConfigError> {
    let file = options.config.clone();
    let flags = options.keys.flags();
    let sources = Sources { file, flags, ..Sources::default() }.with_environment();
    let settings =
        config::load_sidecar(&sources, if options.bird { Announcer::Bird } else { Announcer::ExaBgp })?;
    if options.client.admin.is_none() {
        options.client.admin = Some(config::load_admin(&sources)?.to_string());
    }
    Ok(settings)
}

fn own(end: impl AsFd) -> io::Result<File> {
    Ok(File::from_std(StdFile::from(end.as_fd().try_clone_to_owned()?)))
}

/// Cancels `stop` at SIGTERM or SIGINT.
async fn ended(stop: CancellationToken) {
    let Ok(interruption) = super::interruption() else { return };
    stop.run_until_cancelled(interruption).await;
    stop.cancel();
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::command::{Cli, Command};

    /// Returns the sidecar that a configuration and a command line give, and the address that it polls.
    fn sidecar_of(text: &str, line: &str) -> Result<(Sidecar, String), String> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        std::fs::write(&file, text).unwrap();
        let line = format!("starling routes {line} --config {}", file.display());
        let Command::Routes(mut options) = Cli::try_parse_from(line.split(' ')).unwrap().command else {
            panic!("routes")
        };
        let settings = load_sidecar(&mut options).map_err(|error| error.to_string())?;
        Ok((settings.sidecar, options.client.admin.unwrap()))
    }

    const BIRD: &str = "[anycast.bird]\nfile = \"/run/x\"\nasn = 64512\n";
    const EXABGP: &str = "[anycast.exabgp]\nasn = 64512\n";

    #[test]
    fn a_sidecar_without_its_table_is_refused_at_once() {
        for (text, line, key) in [
            ("", "--bird", "anycast.bird: missing"),
            ("", "--exabgp", "anycast.exabgp: missing"),
            (EXABGP, "--bird", "anycast.bird: missing"),
            (BIRD, "--exabgp", "anycast.exabgp: missing"),
            (&EXABGP.replace("64512", "23456"), "--exabgp", "anycast.exabgp.asn: "),
        ] {
            let refused = sidecar_of(text, line).unwrap_err();
            assert!(refused.contains(key) && refused.lines().count() == 1, "{refused}");
        }
    }

    /// A sidecar once refused to restart because of errors in other sections, and its stale routes stayed.
    #[test]
    fn a_sidecar_looks_at_nothing_but_its_own() {
        let others = "[node]\ncert = \"/no/such/file\"\nticket = \"/nor/this\"\n[store]\nbytes = 1\n\
                      [log]\naccess = \"no\"\n[[services]]\nhosts = 1\n[anycast]\nprefixes = [\"192.0.2.0/24\"]\n\
                      capacity = \"much\"\n";
        assert!(matches!(sidecar_of(&format!("{others}{BIRD}"), "--bird").unwrap().0, Sidecar::Bird(_)));
        let bird = BIRD.replace("64512", "0");
        assert!(sidecar_of(&format!("{others}{bird}{EXABGP}"), "--exabgp --set store.byte=1").is_ok());
    }

    #[test]
    fn a_sidecar_heeds_the_flags_of_its_node() {
        let prefixes = |line: &str| match sidecar_of(EXABGP, line).unwrap().0 {
            Sidecar::ExaBgp(settings) => settings.prefixes,
            Sidecar::Bird(_) => panic!("ExaBGP"),
        };
        assert!(prefixes("--exabgp").is_empty());
        let given = prefixes("--exabgp --set anycast.prefixes=192.0.2.0/24,198.51.100.0/24");
        assert_eq!(given, ["192.0.2.0/24".parse().unwrap(), "198.51.100.0/24".parse().unwrap()]);
    }

    #[test]
    fn a_sidecar_defaults_to_the_address_of_its_node() {
        let asked = |admin: &str, line: &str| sidecar_of(&format!("[node]\nadmin = {admin}\n{BIRD}"), line);
        assert_eq!(asked("\"127.0.0.1:9100\"", "--bird").unwrap().1, "127.0.0.1:9100");
        assert_eq!(asked("[\"[::]:9100\", \"10.0.0.1:9000\"]", "--bird").unwrap().1, "[::1]:9100");
        assert_eq!(sidecar_of(BIRD, "--bird").unwrap().1, "127.0.0.1:9000");
        assert!(asked("[]", "--bird").unwrap_err().contains("node.admin"));
        assert_eq!(asked("[]", "--bird --admin http://n:1").unwrap().1, "http://n:1");
    }
}
