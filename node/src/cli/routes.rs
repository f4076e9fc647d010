//! `starling routes`, `drain` and `undrain`; and the guards that tell BIRD or ExaBGP what the node announces.

use std::{
    fs::File as StdFile,
    io,
    os::fd::AsFd,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Args;
use serde_json::{Value, json};
use starling_proto::traffic::Advert;
use tokio::{fs::File, sync::watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    ClientOptions, DONE, FAILED, KeyOptions, TIMED_OUT, WAY, announce_to_stderr,
    client::{Client, ClientError},
    show,
};
use crate::{
    admin::{DrainState, DrainStatus},
    anycast::{
        Sidecar, bird, exabgp,
        sidecar::{self, NoAnswer},
    },
    config::{self, Announcer, ConfigError, SidecarSettings, Sources, parse_duration},
    output::complain,
};

/// Between two looks at a drain.
const LOOK: Duration = Duration::from_millis(500);

/// How to show or pass on routes.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling routes\n  starling routes --bird --config /etc/starling.toml\n  starling routes --exabgp --config /etc/starling.toml   (run by ExaBGP)"
)]
pub struct RoutesOptions {
    /// Keep BIRD's include file as the node wants it, and empty when the node is silent; runs until it is stopped
    #[arg(long, requires = "config", conflicts_with = "exabgp")]
    pub bird: bool,
    /// Speak to ExaBGP over standard input and output, and withdraw all when the node is silent; run by ExaBGP
    #[arg(long, requires = "config")]
    pub exabgp: bool,
    /// The node's configuration. A guard reads its door, `anycast.ask`, `anycast.prefixes`, `node.admin` (unless there
    /// is --admin) and how events are written; it looks at nothing else
    #[arg(long, value_name = "FILE", env = "STARLING_CONFIG")]
    pub config: Option<PathBuf>,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientOptions,
    /// As the node has them.
    #[command(flatten, next_help_heading = "Keys of a guard, as its node has them")]
    pub keys: KeyOptions,
}

/// What to empty, or no longer.
#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 it drains (with --wait: its routes are withdrawn), 1 refused or staged, 2 usage, 3 not drained in time."
)]
pub struct DrainOptions {
    /// All of the node's PoP, not the node alone
    #[arg(long)]
    pub pop: bool,
    /// Even if the neighbours cannot carry it; the last route of all is kept nevertheless
    #[arg(long)]
    pub force: bool,
    /// Wait until traffic is gone and the routes are withdrawn
    #[arg(long)]
    pub wait: bool,
    /// How long to wait at most
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    pub timeout: Duration,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientOptions,
}

/// What to empty no longer.
#[derive(Args, Debug)]
pub struct UndrainOptions {
    /// All of the node's PoP
    #[arg(long)]
    pub pop: bool,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientOptions,
}

pub(super) async fn drain(options: DrainOptions) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let body = json!({ "pop": options.pop, "force": options.force });
    let mut answer = client.post("/v1/drain", &body, WAY).await?;
    let begun = Instant::now();
    let field = if options.pop { "drain_pop" } else { "drain_node" };
    while options.wait && state(&answer) != DrainState::Drained {
        if begun.elapsed() >= options.timeout {
            show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
            return Ok(TIMED_OUT);
        }
        tokio::time::sleep(LOOK).await;
        let routes = match client.get("/v1/routes", WAY).await {
            Err(error) if error.is_passing() => continue,
            routes => routes?,
        };
        if routes["decider"].as_str().is_none_or(str::is_empty) {
            complain("starling: this node announces no routes: nothing tells when its traffic is gone");
            return Ok(FAILED);
        }
        answer = routes[field].clone();
        if state(&answer) == DrainState::Off {
            complain("starling: somebody has ended the drain");
            return Ok(FAILED);
        }
    }
    show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
    Ok(if state(&answer) == DrainState::Staged { FAILED } else { DONE })
}

pub(super) async fn undrain(options: UndrainOptions) -> Result<u8, ClientError> {
    let body = json!({ "pop": options.pop });
    let answer = Client::new(&options.client)?.post("/v1/undrain", &body, WAY).await?;
    show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
    Ok(DONE)
}

fn state(answer: &Value) -> DrainState {
    serde_json::from_value::<DrainStatus>(answer.clone()).map(|status| status.state).unwrap_or_default()
}

pub(super) async fn run(mut options: RoutesOptions) -> Result<u8, ClientError> {
    if !options.bird && !options.exabgp {
        return super::tell(&options.client, "/v1/routes", show::routes).await;
    }
    let SidecarSettings { sidecar: guard, ask, log } = match guard(&mut options) {
        Ok(settings) => settings,
        Err(error) => {
            complain(error);
            return Ok(FAILED);
        }
    };
    announce_to_stderr(&log);
    let client = Arc::new(Client::new(&options.client)?);
    let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
    let (adverts, mut wanted) = watch::channel(Arc::default());
    let limit = Duration::from_millis(ask.silence_ms);
    let question = move || {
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
    tasks.spawn(sidecar::watch(question, ask, adverts, stop.clone()));
    tasks.spawn(ended(stop.clone()));
    tasks.close();
    // The first answer, or the first silence: no flap when this process is started again.
    let _ = wanted.changed().await;
    let is_done = match guard {
        Sidecar::Bird(settings) => {
            let (state, _) = watch::channel(bird::BirdState::default());
            bird::run(settings, wanted, state, stop.clone()).await
        }
        Sidecar::ExaBgp(settings) => speak(&settings, wanted, &stop).await,
    };
    stop.cancel();
    Ok(if is_done { DONE } else { FAILED })
}

/// What the configuration says of the guard that was asked for, and of where its node is.
fn guard(options: &mut RoutesOptions) -> Result<SidecarSettings, ConfigError> {
    let (file, flags) = (options.config.clone(), options.keys.flags());
    let sources = Sources { file, flags, ..Sources::default() }.with_environment();
    let settings =
        config::load_sidecar(&sources, if options.bird { Announcer::Bird } else { Announcer::ExaBgp })?;
    if options.client.admin.is_none() {
        options.client.admin = Some(config::load_admin(&sources)?.to_string());
    }
    Ok(settings)
}

/// Ends with ExaBGP, or when it is told to. An end by a fault is told, so that ExaBGP begins anew.
async fn speak(
    settings: &exabgp::Settings,
    wanted: watch::Receiver<Arc<Vec<Advert>>>,
    stop: &CancellationToken,
) -> bool {
    let ends = own(io::stdin()).and_then(|from| Ok((from, own(io::stdout())?)));
    let (from, to) = match ends {
        Ok(ends) => ends,
        Err(error) => {
            complain(format_args!("starling: standard input and output cannot be used: {error}"));
            return false;
        }
    };
    match exabgp::run(settings, from, to, wanted, stop.clone()).await {
        Ok(()) => true,
        Err(error) => {
            complain(format_args!("starling: {error}"));
            false
        }
    }
}

fn own(end: impl AsFd) -> io::Result<File> {
    Ok(File::from_std(StdFile::from(end.as_fd().try_clone_to_owned()?)))
}

/// Cancels `stop` at SIGTERM or SIGINT.
async fn ended(stop: CancellationToken) {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return;
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = stop.cancelled() => {}
    }
    stop.cancel();
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};

    /// The guard of a configuration as the command line has it, and where it asks.
    fn guard_of(text: &str, line: &str) -> Result<(Sidecar, String), String> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        std::fs::write(&file, text).unwrap();
        let line = format!("starling routes {line} --config {}", file.display());
        let Command::Routes(mut options) = Cli::try_parse_from(line.split(' ')).unwrap().command else {
            panic!("routes")
        };
        let settings = guard(&mut options).map_err(|error| error.to_string())?;
        Ok((settings.sidecar, options.client.admin.unwrap()))
    }

    const BIRD: &str = "[anycast.bird]\nfile = \"/run/x\"\nasn = 64512\n";
    const EXABGP: &str = "[anycast.exabgp]\nasn = 64512\n";

    #[test]
    fn a_guard_without_its_table_is_refused_at_once() {
        for (text, line, key) in [
            ("", "--bird", "anycast.bird: missing"),
            ("", "--exabgp", "anycast.exabgp: missing"),
            (EXABGP, "--bird", "anycast.bird: missing"),
            (BIRD, "--exabgp", "anycast.exabgp: missing"),
            (&EXABGP.replace("64512", "23456"), "--exabgp", "anycast.exabgp.asn: "),
        ] {
            let refused = guard_of(text, line).unwrap_err();
            assert!(refused.contains(key) && refused.lines().count() == 1, "{refused}");
        }
    }

    /// A guard that refused what is not its own stayed away when it was started anew, and the routes stayed.
    #[test]
    fn a_guard_looks_at_nothing_but_its_own() {
        let others = "[node]\ncert = \"/no/such/file\"\nticket = \"/nor/this\"\n[store]\nbytes = 1\n\
                      [log]\naccess = \"no\"\n[[services]]\nhosts = 1\n[anycast]\nprefixes = [\"192.0.2.0/24\"]\n\
                      capacity = \"much\"\n";
        assert!(matches!(guard_of(&format!("{others}{BIRD}"), "--bird").unwrap().0, Sidecar::Bird(_)));
        let bird = BIRD.replace("64512", "0");
        assert!(guard_of(&format!("{others}{bird}{EXABGP}"), "--exabgp --set store.byte=1").is_ok());
    }

    #[test]
    fn a_guard_heeds_the_flags_of_its_node() {
        let prefixes = |line: &str| match guard_of(EXABGP, line).unwrap().0 {
            Sidecar::ExaBgp(settings) => settings.prefixes,
            Sidecar::Bird(_) => panic!("ExaBGP"),
        };
        assert!(prefixes("--exabgp").is_empty());
        let given = prefixes("--exabgp --set anycast.prefixes=192.0.2.0/24,198.51.100.0/24");
        assert_eq!(given, ["192.0.2.0/24".parse().unwrap(), "198.51.100.0/24".parse().unwrap()]);
    }

    #[test]
    fn a_guard_asks_where_its_node_listens_unless_it_is_told_otherwise() {
        let asked = |admin: &str, line: &str| guard_of(&format!("[node]\nadmin = {admin}\n{BIRD}"), line);
        assert_eq!(asked("\"127.0.0.1:9100\"", "--bird").unwrap().1, "127.0.0.1:9100");
        assert_eq!(asked("[\"[::]:9100\", \"10.0.0.1:9000\"]", "--bird").unwrap().1, "[::1]:9100");
        assert_eq!(guard_of(BIRD, "--bird").unwrap().1, "127.0.0.1:9000");
        assert!(asked("[]", "--bird").unwrap_err().contains("node.admin"));
        assert_eq!(asked("[]", "--bird --admin http://n:1").unwrap().1, "http://n:1");
    }
}
