//! Commands for ExaBGP, from a process that ExaBGP runs.
//!
//! ExaBGP reads the standard output of the processes in its configuration and announces what they say. It keeps a
//! route when the process dies or freezes, and the session too. So the process is not the node but
//! `starling routes --exabgp`, which asks the node ([`super::sidecar`]) and withdraws everything after its silence. When
//! this process ends, ExaBGP starts it again (`respawn`, which is the default). Its predecessor may have left routes
//! behind, which ExaBGP keeps: so each of [`Settings::prefixes`] that is not wanted at the start is withdrawn.
//!
//! ExaBGP acknowledges commands in order with `done` or `error`. Writing never waits for them, since `exabgp.api.ack`
//! may be off. After an `error` the prefix's state is unknown, so the command is retried with backoff.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Write as _,
    io,
    sync::Arc,
    time::Duration,
};

use starling_proto::{
    Backoff,
    traffic::{Advert, Attributes, Origin, Prefix},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{bgp::as_number, wait::until};

/// ExaBGP reads several times a second, so a write that takes this long means it is stuck.
const TAKEN_WITHIN: Duration = Duration::from_secs(5);

/// The pauses before a rejected command is sent again.
const RETRY: Backoff = Backoff::from_millis(250, 10_000);

/// Commands whose answers are waited for; beyond, the oldest are forgotten.
const UNANSWERED_MAX: usize = 4_096;

/// The length limit of a line from ExaBGP.
const LINE_BYTES_MAX: usize = 4_096;

starling_proto::settings! {
    /// This table configures `starling routes --exabgp`, a health-check sidecar that ExaBGP runs.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// Prepends repeat this AS number, which is `local-as` in ExaBGP.
        asn: u32 = as_number().required(),
        /// The neighbours are in the same AS. Routes then have no prepends, which would look like a loop.
        is_internal: bool = boolean().default(false),
        /// The node may announce these prefixes. The sidecar withdraws those that an earlier run of it left
        /// announced, unless the node still wants them.
        prefixes: Vec<Prefix> = prefix().list().shown("`anycast.prefixes`"),
        /// IPv4 routes have this next hop.
        next_hop_v4: Option<std::net::Ipv4Addr> = ipv4().optional().shown("ExaBGP's address"),
        /// IPv6 routes have this next hop. IPv6 prefixes require it.
        next_hop_v6: Option<std::net::Ipv6Addr> = ipv6().optional(),
    }
}

/// Why the commands ended.
#[derive(Debug, thiserror::Error)]
pub enum ExaBgpError {
    /// ExaBGP is not there any more.
    #[error("ExaBGP is gone: {0}")]
    Gone(#[from] io::Error),
    /// ExaBGP has stopped reading commands.
    #[error("ExaBGP has read no commands for {} s", TAKEN_WITHIN.as_secs())]
    Stuck,
}

/// Keeps ExaBGP in sync with `wanted` until `stop`, then withdraws the routes. On error the process should exit, so
/// that ExaBGP restarts it.
pub async fn run(
    settings: &Settings,
    mut from_exabgp: impl AsyncRead + Unpin,
    mut to_exabgp: impl AsyncWrite + Unpin,
    mut wanted: watch::Receiver<Arc<Vec<Advert>>>,
    stop: CancellationToken,
) -> Result<(), ExaBgpError> {
    let (mut advertised, mut answers) = (left_behind(settings), Answers::default());
    let (mut heard, mut has_wanted) = ([0; 1024], true);
    let mut backoff = RETRY;
    let mut retry_at = None;
    loop {
        let is_over = stop.is_cancelled();
        let adverts = if is_over { Arc::default() } else { wanted.borrow_and_update().clone() };
        let commands = turn_to(settings, &mut advertised, &adverts);
        if !commands.is_empty() {
            info!(commands = commands.len(), "the routes of this node were sent to ExaBGP");
            let mut text = String::new();
            for (prefix, command) in commands {
                let _ = writeln!(text, "{command}");
                answers.expect(prefix, command);
            }
            let written = async {
                to_exabgp.write_all(text.as_bytes()).await?;
                to_exabgp.flush().await
            };
            timeout(TAKEN_WITHIN, written).await.map_err(|_| ExaBgpError::Stuck)??;
        }
        if is_over {
            return Ok(());
        }
        loop {
            tokio::select! {
                changed = wanted.changed(), if has_wanted => {
                    has_wanted = changed.is_ok();
                    break;
                }
                read = from_exabgp.read(&mut heard) => match read? {
                    0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                    length => {
                        for prefix in answers.on_message(&heard[..length]) {
                            advertised.insert(prefix, None);
                        }
                        if advertised.values().any(Option::is_none) {
                            retry_at.get_or_insert_with(|| Instant::now() + backoff.pause());
                        } else if answers.unanswered.is_empty() {
                            backoff.reset();
                        }
                    }
                },
                () = until(retry_at) => {
                    backoff.advance();
                    retry_at = None;
                    break;
                }
                () = stop.cancelled() => break,
            }
        }
    }
}

/// The attributes advertised for each prefix. `None` means unknown: ExaBGP may have a route.
type Advertised = BTreeMap<Prefix, Option<Attributes>>;

/// The routes that a previous process may have advertised.
fn left_behind(settings: &Settings) -> Advertised {
    settings.prefixes.iter().map(|prefix| (prefix.trunc(), None)).collect()
}

/// Commands after which ExaBGP has the routes of `wanted`, and only those.
fn turn_to(settings: &Settings, advertised: &mut Advertised, wanted: &[Advert]) -> Vec<(Prefix, String)> {
    let wanted: Advertised = (wanted.iter())
        .filter_map(|advert| Some((advert.prefix.trunc(), Some(advert.attributes.clone()?))))
        .collect();
    let mut commands: Vec<(Prefix, String)> = (wanted.iter())
        .filter(|(prefix, attributes)| advertised.get(prefix) != Some(attributes))
        .filter_map(|(prefix, attributes)| Some((*prefix, announce(settings, prefix, attributes.as_ref()?))))
        .collect();
    let gone = advertised.keys().filter(|prefix| !wanted.contains_key(prefix));
    commands.extend(gone.map(|prefix| (*prefix, withdraw(settings, prefix))));
    *advertised = wanted;
    commands
}

fn next_hop(settings: &Settings, prefix: &Prefix) -> String {
    let configured = match prefix {
        Prefix::V4(_) => settings.next_hop_v4.map(|next_hop| next_hop.to_string()),
        Prefix::V6(_) => settings.next_hop_v6.map(|next_hop| next_hop.to_string()),
    };
    configured.unwrap_or_else(|| "self".to_owned())
}

fn announce(settings: &Settings, prefix: &Prefix, attributes: &Attributes) -> String {
    let origin = match attributes.origin {
        Origin::Igp => "igp",
        Origin::Egp => "egp",
        Origin::Incomplete => "incomplete",
    };
    let mut command = format!("announce route {prefix} next-hop {}", next_hop(settings, prefix));
    // Writing into a string does not fail.
    let _ = write!(command, " origin {origin} med {}", attributes.med);
    if settings.is_internal {
        let _ = write!(command, " local-preference {}", attributes.local_preference);
    } else if attributes.prepends > 0 {
        // ExaBGP sends an explicit path unchanged, so it needs the local AS once plus the prepends.
        let path = vec![settings.asn.to_string(); 1 + usize::from(attributes.prepends)].join(" ");
        let _ = write!(command, " as-path [ {path} ]");
    }
    for (key, list) in [
        ("community", attributes.communities.iter().map(ToString::to_string).collect::<Vec<_>>()),
        ("large-community", attributes.large_communities.iter().map(ToString::to_string).collect()),
    ] {
        if !list.is_empty() {
            let _ = write!(command, " {key} [ {} ]", list.join(" "));
        }
    }
    command
}

fn withdraw(settings: &Settings, prefix: &Prefix) -> String {
    format!("withdraw route {prefix} next-hop {}", next_hop(settings, prefix))
}

/// Matches ExaBGP's acknowledgements to commands.
#[derive(Default)]
struct Answers {
    unanswered: VecDeque<(Prefix, String)>,
    line: Vec<u8>,
}

impl Answers {
    fn expect(&mut self, prefix: Prefix, command: String) {
        if self.unanswered.len() >= UNANSWERED_MAX {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back((prefix, command));
    }

    /// The prefixes of commands that were refused.
    fn on_message(&mut self, bytes: &[u8]) -> Vec<Prefix> {
        let mut refused = Vec::new();
        for byte in bytes {
            match byte {
                b'\n' => {
                    let line = std::mem::take(&mut self.line);
                    refused.extend(self.line(String::from_utf8_lossy(&line).trim()));
                }
                _ if self.line.len() < LINE_BYTES_MAX => self.line.push(*byte),
                _ => {}
            }
        }
        refused
    }

    fn line(&mut self, line: &str) -> Option<Prefix> {
        match line {
            "done" => drop(self.unanswered.pop_front()),
            "error" => {
                let (prefix, command) = self.unanswered.pop_front()?;
                warn!(command, "ExaBGP rejected a command, which will be retried");
                return Some(prefix);
            }
            // A shutdown notice needs no handling, because EOF follows.
            _ => info!(line, "ExaBGP says"),
        }
        None
    }
}

#[cfg(test)]
mod tests;
