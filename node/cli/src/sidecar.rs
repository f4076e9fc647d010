//! `starling routes`, with the health-check sidecars that pass routes to BIRD or ExaBGP.

use clap::Args;
use starling_anycast::{
    Sidecar, bird, exabgp,
    sidecar::{self, NoAnswer},
};
use starling_app::config::{self, Announcer, ConfigError, SidecarSettings, Sources, flags::KeyOptions};
use starling_base::output::complain;
use starling_commands::{Client, ClientError, ClientOptions, DONE, FAILED, interruption, routes};
use starling_proto::traffic::Advert;
use std::{fs::File as StdFile, io, os::fd::AsFd, path::PathBuf, sync::Arc, time::Duration};
use tokio::{fs::File, sync::watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::node::log_to_stderr;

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

pub(super) async fn run(mut options: RoutesOptions) -> Result<u8, ClientError> {
    if !options.bird && !options.exabgp {
        return routes::show(options.client).await;
    }
    let SidecarSettings { sidecar, ask, log } = match load_sidecar(&mut options) {
        Ok(settings) => settings,
        Err(error) => {
            complain(error);
            return Ok(FAILED);
        }
    };
    log_to_stderr(&log);
    let client = Arc::new(Client::new(&options.client)?.without_proxy());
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
    let Ok(interruption) = interruption() else { return };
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
