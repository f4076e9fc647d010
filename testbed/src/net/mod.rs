//! A testbed's network of namespaces: every node in its own, a router in each PoP, and between the routers a link
//! of user space ([`wan`]) that delays, loses, reorders, duplicates and limits. Needs root and `ip`.
//!
//! ```text
//!                 root namespace, 10.B.0.1: the testbed and its clients
//!                   |                           |
//!   10.B.1.254  router of lon  ---- wan ----  router of nyc  10.B.2.254
//!                |    |    |                    |    |
//!              lon-1 lon-2 origin             nyc-1 nyc-2
//!          10.B.1.1   .2   .253           10.B.2.1   .2
//! ```
//!
//! All traffic from a node passes its router, so nodes of one PoP can be cut from each other, too. Cuts drop
//! packets silently. The testbed's own requests pass only the routers and are never delayed.
//!
//! A network outlives the process that created it. A record of it below [`record::DIR`] lets the next process
//! remove it if its creator died before the testbed was up.

pub mod anycast;
mod create;
mod freeze;
mod ip;
mod machine;
mod plan;
mod process;
mod record;
pub mod wan;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use self::wan::control::{Command, Reply, Stats, send_command};
pub use self::{
    create::{NetGuard, create},
    ip::{inside, set},
    machine::{firewall, forget_mtus, learnt_mtu},
};
use crate::{
    cluster::Process,
    topology::{Quality, Topology},
};

/// The parts of a network, recorded so that it can be removed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct State {
    /// The prefix of all namespace and interface names.
    pub prefix: String,
    pub namespaces: Vec<String>,
    /// The process that carries packets between PoPs.
    pub wan: Process,
    pub wan_socket: PathBuf,
    pub routers: Vec<Router>,
    #[serde(default)]
    pub anycast: Option<anycast::Anycast>,
}

/// The router of a PoP.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Router {
    pub pop: String,
    pub namespace: String,
    /// The addresses of the PoP: a /24.
    pub subnet: Ipv4Addr,
}

/// The location of a node or the origin.
#[derive(Clone, Debug)]
pub struct Place {
    pub namespace: String,
    pub address: IpAddr,
}

pub struct Net {
    pub state: State,
    pub places: BTreeMap<String, Place>,
    pub origin: Place,
    /// The address at which nodes reach the root namespace.
    pub host: IpAddr,
}

impl Net {
    /// Creates a topology's network, after removing orphaned ones. `dir` receives the WAN emulator's socket and log. A
    /// failed or cancelled call leaves nothing behind.
    pub async fn create(topology: &Topology, dir: &Path) -> Result<Self> {
        let (topology, dir) = (topology.clone(), dir.to_owned());
        let laid = spawn_blocking(move || create::create(&topology, &dir))
            .await
            .context("cannot create the network")??;
        Ok(laid.keep())
    }

    /// Checks that this machine supports a namespace network.
    pub fn is_possible() -> Result<()> {
        ip::is_possible()
    }
}

impl State {
    /// A second address of the root namespace, for clients that nodes must not confuse with the testbed's own.
    pub fn guest(&self) -> Option<IpAddr> {
        self.routers.first().map(|router| plan::guest_beside(router.subnet).into())
    }

    /// Removes the network and kills its processes. It is idempotent, and continues after errors.
    pub async fn remove(&self) -> Result<()> {
        let state = self.clone();
        spawn_blocking(move || record::remove(&state)).await?
    }

    /// Drops all packets from `from` to `to`. The other direction keeps working.
    pub async fn cut(&self, from: &[IpAddr], to: &[IpAddr]) -> Result<()> {
        let (state, from, to) = (self.clone(), v4(from)?, v4(to)?);
        spawn_blocking(move || state.cut_now(&from, &to)).await?
    }

    /// Removes all cuts and restores all links.
    pub async fn heal(&self) -> Result<()> {
        let state = self.clone();
        spawn_blocking(move || state.heal_now()).await?
    }

    /// Sets the quality of one direction of a link. `None` takes it down.
    pub async fn degrade(&self, from: &str, to: &str, quality: Option<Quality>) -> Result<()> {
        self.send_command(Command::Link { from: from.to_owned(), to: to.to_owned(), quality }).await?;
        Ok(())
    }

    /// Freezes or thaws all processes of a namespace, and waits for the change.
    pub async fn freeze(&self, namespace: &str, frozen: bool) -> Result<()> {
        if !self.namespaces.iter().any(|known| known == namespace) {
            bail!(
                "{namespace:?} is not a namespace of this network; there are {}",
                self.namespaces.join(", ")
            );
        }
        let namespace = namespace.to_owned();
        spawn_blocking(move || freeze::freeze(&namespace, frozen)).await?
    }

    pub async fn stats(&self) -> Result<Stats> {
        match self.send_command(Command::Stats).await? {
            Reply::Stats(stats) => Ok(stats),
            other => bail!("the WAN emulator answers {other:?}"),
        }
    }

    async fn send_command(&self, command: Command) -> Result<Reply> {
        let socket = self.wan_socket.clone();
        spawn_blocking(move || send_command(&socket, &command)).await?
    }

    /// The WAN emulator cuts traffic between PoPs, including packets in flight. The routers cut all other traffic.
    pub fn cut_now(&self, from: &[Ipv4Addr], to: &[Ipv4Addr]) -> Result<()> {
        let (mut far, mut near): (BTreeMap<_, BTreeSet<_>>, BTreeMap<&str, String>) = Default::default();
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (from, to))) {
            let (here, there) = (self.router(*from), self.router(*to));
            match (here, there) {
                _ if from == to => {}
                (Some(here), Some(there)) if here.pop != there.pop => {
                    far.entry(*from).or_default().insert(*to);
                }
                (Some(router), _) | (None, Some(router)) => {
                    let rules = near.entry(&router.namespace).or_default();
                    rules.push_str(&format!(
                        "rule add from {from} to {to} blackhole priority {CUT_PRIORITY}\n"
                    ));
                }
                (None, None) => bail!("neither {from} nor {to} is an address of this network"),
            }
        }
        for (router, rules) in near {
            // A pair that is cut already is no error.
            ip::batch(Some(router), &rules, &["File exists"])?;
        }
        // Sources with the same targets share one command.
        let mut together: BTreeMap<Vec<Ipv4Addr>, Vec<Ipv4Addr>> = BTreeMap::new();
        for (from, to) in far {
            together.entry(to.into_iter().collect()).or_default().push(from);
        }
        for (to, from) in together {
            send_command(&self.wan_socket, &Command::Cut { from, to })?;
        }
        Ok(())
    }

    pub fn heal_now(&self) -> Result<()> {
        let healed = send_command(&self.wan_socket, &Command::Heal);
        for router in &self.routers {
            let rules = ip::run(&["-n", &router.namespace, "rule", "list", "priority", CUT_PRIORITY])?;
            let cuts = rules.lines().filter_map(|rule| rule.split_once(':')).map(|(_, rule)| rule.trim());
            let removals: String =
                cuts.map(|rule| format!("rule del {rule} priority {CUT_PRIORITY}\n")).collect();
            // Another process may have removed the rules already.
            ip::batch(Some(&router.namespace), &removals, &["No such file or directory"])?;
        }
        self.heal_uplinks()?;
        healed.map(drop)
    }

    fn router(&self, address: Ipv4Addr) -> Option<&Router> {
        self.routers.iter().find(|router| router.subnet.octets()[..3] == address.octets()[..3])
    }
}

/// Removes every network whose creator is dead and that no testbed refers to.
pub async fn sweep() -> Result<()> {
    spawn_blocking(record::sweep).await?
}

/// Cuts precede the rule for the main routing table.
const CUT_PRIORITY: &str = "100";

fn v4(addresses: &[IpAddr]) -> Result<Vec<Ipv4Addr>> {
    let v4 = |address: &IpAddr| match address {
        IpAddr::V4(address) => Ok(*address),
        IpAddr::V6(address) => bail!("{address} is not an address of this network"),
    };
    addresses.iter().map(v4).collect()
}
