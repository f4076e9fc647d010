//! Announces routes through a BIRD 2 include file.
//!
//! The file holds static routes in protocols with the configured name. It is synced and replaced atomically, and then
//! BIRD gets `configure` over its control socket. This happens when routes change, and once at startup in case the
//! previous process died between the two steps. If BIRD rejects the file, the old one is restored so that BIRD can
//! restart, unless that would re-announce a withdrawn route. Either way the update is retried soon.
//!
//! **The file outlives its writer**, and BIRD keeps announcing it. Run this announcer in the health-check sidecar
//! ([`super::sidecar`]): a dead or frozen node then loses its routes within [`super::sidecar::Settings::silence_ms`]
//! plus about 10 ms. If the sidecar dies, the service manager must restart it; it starts with no routes. If BIRD runs
//! on another machine or in another network namespace, [`Settings::bfd`] lets BIRD drop the routes itself. On one
//! machine both would need the same UDP port. Prefer [`super::bgp`] where possible.
//!
//! BIRD's configuration needs, beside the file (`include` stands on a line of its own), BGP protocols that export
//! these routes, and a kernel protocol that does not:
//!
//! ```text
//! include "/etc/bird/starling.conf";
//! filter own { if proto !~ "starling*" then reject; bgp_med = bgp_med; accept; }
//! protocol bgp up { ...; ipv4 { import none; export filter own; next hop self; }; }
//! ```
//!
//! `bgp_med = bgp_med` is intentional: BIRD sends a MED to another AS only if its export filter sets it. In iBGP,
//! prepends look like a loop, so set [`Settings::is_internal`].

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    io,
    net::{Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use starling_proto::{
    Backoff,
    settings::Section,
    traffic::{Advert, Attributes, Origin, Prefix},
};
use tokio::{
    fs,
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{bgp::as_number, wait::until};

/// The size limit of BIRD's reply.
const ANSWER_BYTES_MAX: usize = 16 * 1024;

/// A file that was there before is not read when it is longer: it is not ours.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The initial and maximum retry delay. Until a retry succeeds, BIRD may announce withdrawn routes.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Attempts to withdraw the routes at shutdown.
const LAST_TRIES: usize = 3;

starling_proto::settings! {
    /// This table configures `starling routes --bird`, a health-check sidecar that maintains a configuration file of
    /// BIRD.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The sidecar writes this file, and BIRD includes it. Its directory must be writable.
        file: PathBuf = file().rule("this is the name of a file", |file| file.file_name().is_some()).required(),
        /// This is BIRD's control socket.
        control: PathBuf = file().default("/run/bird/bird.ctl"),
        /// The static protocols have this name, followed by 4 or 6.
        protocol: String =
            text().rule("this is the name of a BIRD protocol", |name| is_symbol(name)).default("starling"),
        /// Prepends repeat this AS number, which is BIRD's own.
        asn: u32 = as_number().required(),
        /// BIRD's neighbours are in the same AS, so routes have no prepends.
        is_internal: bool = boolean().default(false),
        /// IPv4 routes lead to this address. Without it they are `blackhole` routes, which suits a BIRD on the node's
        /// machine.
        via_v4: Option<Ipv4Addr> = ipv4().optional(),
        /// IPv6 routes lead to this address. With prefixes of both families, set both addresses or neither.
        via_v6: Option<Ipv6Addr> = ipv6().optional(),
        /// BIRD monitors these addresses with BFD and withdraws the routes itself.
        bfd: bool = boolean().default(false),
        /// BIRD must answer within this time.
        answer_ms: u64 = millis(..).default("2s"),
    }
    then Self::check;
}

impl Settings {
    fn check(&mut self, section: &Section<'_>) {
        if self.bfd && self.via_v4.is_none() && self.via_v6.is_none() {
            section.problem("bfd", "BFD has nothing to monitor without `via_v4` or `via_v6`");
        }
    }
}

fn is_symbol(name: &str) -> bool {
    let begins = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    begins && name.len() <= 48 && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// The state of the BIRD announcer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BirdState {
    /// BIRD has loaded the latest routes.
    pub is_configured: bool,
    /// Times BIRD was asked to configure.
    pub asked: u64,
    /// Why BIRD has not loaded the routes.
    pub fault: Option<String>,
}

/// Why BIRD does not have the routes.
#[derive(Debug, thiserror::Error)]
pub enum BirdError {
    /// The file cannot be written.
    #[error("{file}: {error}", file = file.display())]
    File { file: PathBuf, error: io::Error },
    /// The control socket does not answer.
    #[error("BIRD's control socket {control}: {error}", control = control.display())]
    Control { control: PathBuf, error: io::Error },
    /// BIRD does not take the file, or some other part of its configuration.
    #[error("BIRD refuses its configuration ({code}): {text}")]
    Refused {
        /// BIRD's reply code.
        code: u16,
        /// BIRD's message.
        text: String,
    },
}

/// Keeps BIRD in sync with `wanted` until `stop`, then withdraws the routes. Returns whether BIRD accepted the
/// withdrawal.
pub async fn run(
    settings: Settings,
    mut wanted: watch::Receiver<Arc<Vec<Advert>>>,
    state: watch::Sender<BirdState>,
    stop: CancellationToken,
) -> bool {
    // The last configuration that BIRD is known to have read.
    let mut taken: Option<String> = None;
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let mut retry_at = None;
    loop {
        let text = render(&settings, &wanted.borrow_and_update());
        if taken.as_deref() != Some(&text) {
            let routes = text.matches("\n    route ").count();
            let tried = reconfigure(&settings, &text).await;
            let fault = tried.as_ref().err().map(ToString::to_string);
            match (&fault, state.borrow().fault.as_deref()) {
                (None, _) => info!(routes, "BIRD has the routes of this node"),
                (Some(fault), said) if said != Some(fault.as_str()) => {
                    warn!("the routes could not be sent to BIRD: {fault}")
                }
                _ => {}
            }
            state.send_modify(|state| {
                *state = BirdState { is_configured: tried.is_ok(), asked: state.asked + 1, fault };
            });
            match tried {
                Ok(()) => {
                    (taken, retry_at) = (Some(text), None);
                    backoff.reset();
                }
                Err(_) => {
                    taken = None;
                    retry_at =
                        Some(Instant::now() + backoff.advance().mul_f64(1.0 - 0.25 * rand::random::<f64>()));
                }
            }
        }
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { stop.cancelled().await; break },
            () = until(retry_at) => {}
            () = stop.cancelled() => break,
        }
    }
    let nothing = render(&settings, &[]);
    for tries_left in (0..LAST_TRIES).rev() {
        match reconfigure(&settings, &nothing).await {
            Ok(()) => {
                info!("BIRD has no routes of this node any more");
                return true;
            }
            Err(error) => warn!(tries_left, "BIRD keeps the routes of this node: {error}"),
        }
        if tries_left > 0 {
            sleep(RETRY_MIN).await;
        }
    }
    false
}

/// Renders the include file deterministically.
pub fn render(settings: &Settings, adverts: &[Advert]) -> String {
    let mut text = String::from(
        "# Written by starling whenever its routes change; what is written here by hand is lost.\n",
    );
    let is_v4 = |prefix: &Prefix| matches!(prefix, Prefix::V4(_));
    for (version, wants_v4) in [(4, true), (6, false)] {
        let mut routes: Vec<(Prefix, &Attributes)> = (adverts.iter())
            .filter_map(|advert| Some((advert.prefix.trunc(), advert.attributes.as_ref()?)))
            .filter(|(prefix, _)| is_v4(prefix) == wants_v4)
            .collect();
        routes.sort();
        routes.dedup_by_key(|(prefix, _)| *prefix);
        let name = &settings.protocol;
        // Writing into a string does not fail.
        let _ = writeln!(text, "\nprotocol static {name}{version} {{\n    ipv{version};");
        for (prefix, attributes) in routes {
            route(&mut text, settings, prefix, attributes);
        }
        text.push_str("}\n");
    }
    text
}

fn route(text: &mut String, settings: &Settings, prefix: Prefix, attributes: &Attributes) {
    let via = match prefix {
        Prefix::V4(_) => settings.via_v4.map(|via| via.to_string()),
        Prefix::V6(_) => settings.via_v6.map(|via| via.to_string()),
    };
    let to = match via {
        Some(via) if settings.bfd => format!("via {via} bfd"),
        Some(via) => format!("via {via}"),
        None => "blackhole".to_owned(),
    };
    let origin = match attributes.origin {
        Origin::Igp => "ORIGIN_IGP",
        Origin::Egp => "ORIGIN_EGP",
        Origin::Incomplete => "ORIGIN_INCOMPLETE",
    };
    let _ = writeln!(text, "    route {prefix} {to} {{");
    let _ = writeln!(text, "        bgp_origin = {origin};");
    let _ = writeln!(text, "        bgp_med = {};", attributes.med);
    let _ = writeln!(text, "        bgp_local_pref = {};", attributes.local_preference);
    let prepends = if settings.is_internal { 0 } else { attributes.prepends };
    for _ in 0..prepends {
        let _ = writeln!(text, "        bgp_path.prepend({});", settings.asn);
    }
    for community in &attributes.communities {
        let _ = writeln!(text, "        bgp_community.add(({},{}));", community.0, community.1);
    }
    for c in &attributes.large_communities {
        let _ = writeln!(text, "        bgp_large_community.add(({},{},{}));", c.0, c.1, c.2);
    }
    text.push_str("    };\n");
}

/// Puts the file in place and has BIRD read it. When BIRD refuses, the file before is back in place if it announces
/// nothing more.
async fn reconfigure(settings: &Settings, text: &str) -> Result<(), BirdError> {
    let file = &settings.file;
    let failed = |error| BirdError::File { file: file.clone(), error };
    let before = content(file).await.map_err(failed)?;
    if before.as_deref() != Some(text.as_bytes()) {
        replace(file, text.as_bytes()).await.map_err(failed)?;
    }
    let answer = timeout(Duration::from_millis(settings.answer_ms), configure(&settings.control)).await;
    let answer = answer.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)));
    let (code, words) =
        answer.map_err(|error| BirdError::Control { control: settings.control.clone(), error })?;
    // BIRD's codes: 0 to 1 for success, 8 for a refusal, 9 for a command that it does not know.
    if code < 8_000 {
        return Ok(());
    }
    if let Some(before) = before.filter(|before| announced(before).is_subset(&announced(text.as_bytes()))) {
        replace(file, &before).await.map_err(failed)?;
    }
    Err(BirdError::Refused { code, text: words })
}

/// The prefixes that a file has routes for, as they are written there.
fn announced(file: &[u8]) -> BTreeSet<&[u8]> {
    fn prefix(line: &[u8]) -> Option<&[u8]> {
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        (words.next() == Some(b"route")).then(|| words.next()).flatten()
    }
    file.split(|byte| *byte == b'\n').filter_map(prefix).collect()
}

async fn content(file: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::metadata(file).await {
        Ok(about) if about.len() > FILE_BYTES_MAX => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the file is too long to be a routes file of this node",
        )),
        Ok(_) => fs::read(file).await.map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

async fn replace(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut beside = file.as_os_str().to_owned();
    beside.push(".new");
    let mut new = fs::File::create(&beside).await?;
    new.write_all(bytes).await?;
    new.sync_all().await?;
    fs::rename(&beside, file).await?;
    let directory = file.parent().filter(|d| !d.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(directory).await?.sync_all().await
}

/// Sends `configure`, and returns BIRD's final reply code and text.
async fn configure(control: &Path) -> io::Result<(u16, String)> {
    let mut stream = UnixStream::connect(control).await?;
    let mut heard = Vec::new();
    // Its greeting (code 1).
    answer(&mut stream, &mut heard).await?;
    stream.write_all(b"configure\n").await?;
    answer(&mut stream, &mut heard).await
}

/// Reads one reply: lines of `CODE-text` or ` text`, ending with `CODE text`.
async fn answer(stream: &mut UnixStream, heard: &mut Vec<u8>) -> io::Result<(u16, String)> {
    let (mut said, mut bytes): (Vec<String>, usize) = (Vec::new(), 0);
    loop {
        while let Some(end) = heard.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = heard.drain(..=end).collect();
            let line = String::from_utf8_lossy(&line);
            let line = line.trim_end();
            let code = line.get(..4).and_then(|code| code.parse::<u16>().ok());
            said.push(line.get(if code.is_some() { 5 } else { 1 }..).unwrap_or_default().trim().to_owned());
            if let (Some(code), Some(b' ') | None) = (code, line.as_bytes().get(4)) {
                return Ok((code, said.join("; ")));
            }
        }
        if bytes > ANSWER_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "BIRD's reply is incomplete"));
        }
        let mut more = [0; 1024];
        let length = stream.read(&mut more).await?;
        if length == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        bytes += length;
        heard.extend_from_slice(&more[..length]);
    }
}

#[cfg(test)]
mod tests;
