//! The node's key, ticket and admission policy.
//!
//! The key is generated at the first start and stays in the data directory, readable only by its owner. The operator
//! supplies the ticket as a one-line file. In an open mesh the node creates an unsigned one.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use libp2p_identity::Keypair;
pub use starling_portable::private_file::{replace_secret, write_secret};
use starling_proto::{
    NodeId, UnixMs,
    ticket::{Admission, Claim, Ticket, TicketError},
};

use crate::{clock::Clock, problem::Problem, text};

/// The file of the node's key, in its data directory: the ed25519 secret seed in hex.
pub const KEY_FILE: &str = "node.key";

starling_proto::settings! {
    /// These keys name the node and its listeners.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NodeSettings {
        /// Status, receipts and logs call the node by this name.
        name: String = name().computed("the host's name", hostname).flag("name", "NAME"),
        /// The node belongs to this region. The region is part of the id of every purge.
        region: String = name().default("local").flag("region", "NAME"),
        /// The node belongs to this PoP of its region.
        pop: String = name().default("local").flag("pop", "NAME"),
        /// This directory holds everything that survives a restart.
        data: PathBuf = text().map(expand_home).default("starling-data").flag("data", "DIR"),
    }
}

fn hostname() -> String {
    match fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim() {
        "" => "node".to_owned(),
        name => name.chars().filter(|c| c.is_ascii_alphanumeric() || "-_.".contains(*c)).take(64).collect(),
    }
}

fn expand_home(path: String) -> PathBuf {
    match (path.strip_prefix("~/"), std::env::home_dir()) {
        (Some(below), Some(home)) => home.join(below),
        _ => path.into(),
    }
}

/// The node's identity; made once at start, shared by link and gossip.
#[derive(Clone)]
pub struct Identity {
    pub keypair: Keypair,
    /// The public key.
    pub id: NodeId,
    /// Its ticket; unsigned in an open mesh.
    pub ticket: Ticket,
    pub admission: Admission,
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    /// The key file holds something else.
    #[error("{} holds no key: it should be 64 hexadecimal digits; take it from a copy, as a new key is another identity", path.display())]
    NoKey { path: PathBuf },
    /// Others could read the key.
    #[error("{} may be read by others than its owner (mode {mode:03o}): set it to 600", path.display())]
    KeyExposed { path: PathBuf, mode: u32 },
    /// The ticket file holds something else.
    #[error("{} holds no ticket: {why}", path.display())]
    NoTicket { path: PathBuf, why: TicketError },
    /// One of the node's names is not valid in a ticket.
    #[error("the node cannot be named so: {0}")]
    Name(TicketError),
    /// A cluster with a key requires a ticket.
    #[error("this cluster asks for tickets, and the node was given none: see `starling cluster admit`")]
    TicketMissing,
    #[error("the ticket in {} is of no use to node {node}: {why}", path.display())]
    TicketRefused { path: PathBuf, node: NodeId, why: Box<TicketError> },
    /// The ticket was issued for another key than the one in the data directory.
    #[error(
        "the ticket in {} is for the key {claimed}, but this node's {KEY_FILE} is {node}: copy the {KEY_FILE} that \
         belongs to the ticket into the data directory, or admit this id with `starling cluster admit`",
        path.display()
    )]
    OtherKey { path: PathBuf, claimed: NodeId, node: NodeId },
    /// The ticket's names differ from the configured ones.
    #[error("the ticket in {} is for {what} {ticket:?}, but this node's is {here:?}", path.display())]
    TicketNames {
        path: PathBuf,
        /// Which name: `name`, `region` or `PoP`.
        what: &'static str,
        /// In the ticket.
        ticket: String,
        /// As configured.
        here: String,
    },
}

impl Identity {
    /// Loads or generates the key. Verifies the ticket as peers will, or creates an unsigned one for an open mesh.
    pub fn load(
        data_dir: &Path,
        name: &str,
        region: &str,
        pop: &str,
        ticket_file: Option<&Path>,
        admission: Admission,
    ) -> Result<Self, IdentityError> {
        let names = [name, region, pop];
        let keypair = load_key(data_dir)?;
        let id = NodeId::of(&keypair.public()).expect("a node's key is ed25519");
        let ticket = match (ticket_file, admission) {
            (Some(path), _) => {
                let ticket = read_ticket(path)?;
                // A node past its ticket still serves its clients.
                check_ticket(&ticket, path, id, names, &admission, 0)?;
                ticket
            }
            (None, Admission::Cluster(_)) => return Err(IdentityError::TicketMissing),
            (None, Admission::Open) => {
                let [name, region, pop] = names.map(str::to_owned);
                let may_shield = true;
                let claim = Claim { node: id, name, region, pop, may_shield, expires_ms: UnixMs::MAX };
                Ticket::open(claim).map_err(IdentityError::Name)?
            }
        };
        Ok(Self { keypair, id, ticket, admission })
    }
}

impl Identity {
    /// Reads a replacement ticket, and verifies it as at startup. It must not have expired.
    pub fn renewed(&self, path: &Path) -> Result<Ticket, IdentityError> {
        let Claim { name, region, pop, .. } = &self.ticket.claim;
        let ticket = read_ticket(path)?;
        check_ticket(&ticket, path, self.id, [name, region, pop], &self.admission, Clock::start().now_ms())?;
        Ok(ticket)
    }
}

/// Warnings begin this long before a ticket expires.
const TICKET_ENDS_SOON_MS: u64 = 30 * DAY_MS;
const DAY_MS: u64 = 24 * 3_600_000;

/// The warning about the expiry of the node's ticket, if one is due.
pub fn warning_of_ticket(ends_ms: UnixMs, now: UnixMs) -> Option<String> {
    problem_of_ticket(ends_ms, now).map(|problem| problem.to_string())
}

pub fn problem_of_ticket(ends_ms: UnixMs, now: UnixMs) -> Option<Problem> {
    const REMEDY: &str = "start a node that holds the cluster key, or issue a new one with `starling cluster admit`, then `starling reload`";
    let state = match ends_ms.saturating_sub(now) {
        0 => "has expired, and no other node lets it in".to_owned(),
        left if left < DAY_MS => "expires within a day".to_owned(),
        left if left < TICKET_ENDS_SOON_MS => format!("expires in {} days", left / DAY_MS),
        _ => return None,
    };
    let problem = Problem::warning("TicketExpiring", format!("this node's ticket {state}"), REMEDY);
    Some(problem.failing_if(ends_ms <= now).in_check("nodes"))
}

/// Loads the node's key. Creates the key and the directory if they are missing.
pub fn load_key(data_dir: &Path) -> Result<Keypair, IdentityError> {
    let path = data_dir.join(KEY_FILE);
    match read_key(&path) {
        Err(IdentityError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            make_key(&path)
        }
        read => read,
    }
}

/// Reads a key, and refuses a file that everybody can read. Kubernetes gives the group access to all files of a volume.
pub fn read_key(path: &Path) -> Result<Keypair, IdentityError> {
    let failed = |source| IdentityError::Read { path: path.to_owned(), source };
    let text = text::read(path).map_err(failed)?;
    let mode = fs::metadata(path).map_err(failed)?.permissions().mode() & 0o777;
    if mode & 0o007 != 0 {
        return Err(IdentityError::KeyExposed { path: path.to_owned(), mode });
    }
    let seed = hex::decode(text.trim()).ok().filter(|seed| seed.len() == 32);
    let mut seed = seed.ok_or_else(|| IdentityError::NoKey { path: path.to_owned() })?;
    Ok(Keypair::ed25519_from_bytes(&mut seed).expect("any 32 bytes are an ed25519 seed"))
}

/// Generates a key in a new file, and creates its directory.
pub fn make_key(path: &Path) -> Result<Keypair, IdentityError> {
    let keypair = Keypair::generate_ed25519();
    let seed = keypair.clone().try_into_ed25519().expect("it was made as ed25519").secret();
    fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))
        .and_then(|()| write_secret(path, &format!("{}\n", hex(seed.as_ref()))))
        .map_err(|source| IdentityError::Write { path: path.to_owned(), source })?;
    Ok(keypair)
}

fn read_ticket(path: &Path) -> Result<Ticket, IdentityError> {
    let text = text::read(path).map_err(|source| IdentityError::Read { path: path.to_owned(), source })?;
    text.parse().map_err(|why| IdentityError::NoTicket { path: path.to_owned(), why })
}

/// Runs the peers' checks locally, so that a bad ticket fails at startup with the file's name.
fn check_ticket(
    ticket: &Ticket,
    path: &Path,
    node: NodeId,
    [name, region, pop]: [&str; 3],
    admission: &Admission,
    now_ms: UnixMs,
) -> Result<(), IdentityError> {
    if ticket.claim.node != node {
        return Err(IdentityError::OtherKey { path: path.to_owned(), claimed: ticket.claim.node, node });
    }
    // The source address is not known yet, and the ticket does not depend on it.
    let anywhere = IpAddr::from(Ipv4Addr::LOCALHOST);
    admission.check(ticket, node, anywhere, now_ms).map_err(|why| IdentityError::TicketRefused {
        path: path.to_owned(),
        node,
        why: Box::new(why),
    })?;
    let claim = &ticket.claim;
    let names = [("name", &claim.name, name), ("region", &claim.region, region), ("PoP", &claim.pop, pop)];
    match names.into_iter().find(|(_, ticket, here)| *ticket != here) {
        None => Ok(()),
        Some((what, ticket, here)) => Err(IdentityError::TicketNames {
            path: path.to_owned(),
            what,
            ticket: ticket.clone(),
            here: here.to_owned(),
        }),
    }
}

pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = 1_000;

    fn load(dir: &Path, ticket: Option<&Path>, admission: Admission) -> Result<Identity, IdentityError> {
        Identity::load(dir, "lon-1", "eu", "lon", ticket, admission)
    }

    fn error_text(result: Result<Identity, IdentityError>) -> String {
        result.map(|_| ()).expect_err("refused").to_string()
    }

    fn claim(node: NodeId) -> Claim {
        let [name, region, pop] = ["lon-1", "eu", "lon"].map(str::to_owned);
        Claim { node, name, region, pop, may_shield: false, expires_ms: NOW + 1 }
    }

    #[test]
    fn a_tickets_expiry_is_reported_a_month_ahead() {
        let says = |left: u64| warning_of_ticket(NOW + left, NOW);
        assert_eq!(says(30 * DAY_MS), None);
        assert!(says(30 * DAY_MS - 1).is_some_and(|text| text.contains("in 29 days")));
        assert!(says(DAY_MS - 1).is_some_and(|text| text.contains("within a day")));
        assert!(says(0).is_some_and(|text| text.contains("has expired")));
        assert_eq!(warning_of_ticket(u64::MAX, NOW), None);
    }

    #[test]
    fn a_key_is_made_once_and_is_for_its_owner_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("deep/data");
        let first = load(&data, None, Admission::Open).expect("made");
        let mode = fs::metadata(data.join(KEY_FILE)).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let again = load(&data, None, Admission::Open).expect("found");
        assert_eq!(first.id, again.id);
        assert_eq!(first.ticket.claim.node, first.id);
        assert_eq!(fs::read_dir(&data).expect("listed").count(), 1, "nothing is left beside it");
    }

    #[test]
    fn a_key_that_is_none_or_open_to_others_is_refused_by_name_and_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(KEY_FILE);
        for bad in ["", "zz", "00", "not a key"] {
            let _ = fs::remove_file(&path);
            write_secret(&path, bad).expect("written");
            assert!(error_text(load(dir.path(), None, Admission::Open)).contains("node.key holds no key"));
            assert_eq!(fs::read_to_string(&path).expect("kept"), bad);
        }
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("set");
        let error = error_text(load(dir.path(), None, Admission::Open));
        assert!(error.contains("node.key") && error.contains("644"), "{error}");
        assert!(write_secret(&path, "other").is_err(), "a key is never overwritten");
    }

    #[test]
    fn a_ticket_must_be_of_this_cluster_this_node_and_these_names() {
        let dir = tempfile::tempdir().expect("a directory");
        let [cluster, other] = [Keypair::generate_ed25519(), Keypair::generate_ed25519()];
        let admission = Admission::Cluster(NodeId::of(&cluster.public()).expect("ed25519"));
        assert!(error_text(load(dir.path(), None, admission)).contains("given none"));
        let me = NodeId::of(&load_key(dir.path()).expect("made").public()).expect("ed25519");
        let stranger = NodeId::of(&other.public()).expect("ed25519");

        let file = dir.path().join("ticket.json");
        let try_with = |ticket: Ticket| {
            fs::write(&file, ticket.to_text()).expect("written");
            load(dir.path(), Some(&file), admission)
        };
        let issue = |claim, by: &Keypair| Ticket::issue(claim, by).expect("good names");
        let good = issue(claim(me), &cluster);
        assert_eq!(try_with(good.clone()).expect("good").ticket, good);
        let elsewhere = Claim { pop: "par".to_owned(), ..claim(me) };
        let expired = Claim { expires_ms: 1, ..claim(me) };
        let identity = try_with(issue(expired, &cluster)).expect("a node starts past its ticket");
        assert!(identity.renewed(&file).is_err_and(|error| error.to_string().contains("expired")));
        let bad = [
            (issue(claim(me), &other), "cluster"),
            (issue(claim(stranger), &cluster), "copy the node.key"),
            (issue(elsewhere, &cluster), "is for PoP \"par\""),
            (Ticket::open(claim(me)).expect("good names"), "sign"),
        ];
        for (ticket, word) in bad {
            let error = error_text(try_with(ticket));
            assert!(error.contains("ticket.json") && error.contains(word), "{error}");
        }
        fs::write(&file, "{}").expect("written");
        assert!(error_text(load(dir.path(), Some(&file), admission)).contains("ticket.json holds no ticket"));
    }
}
