//! The WAN emulator's control protocol: a plan file at start-up, then JSON lines on a socket.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::Ipv4Addr,
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use crate::topology::Quality;

pub const LINE_BYTES_MAX: u64 = 4 << 20;
/// The process answers at once, unless the machine is very busy.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The PoPs and the links between them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub seed: u64,
    pub pops: Vec<PopPlan>,
    /// Directions that are not listed have no delay or loss.
    pub lines: Vec<LinePlan>,
}

/// A PoP's end of the link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PopPlan {
    pub name: String,
    pub namespace: String,
    /// Its addresses: a /24.
    pub subnet: Ipv4Addr,
}

/// One direction of a link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinePlan {
    pub from: String,
    pub to: String,
    pub quality: Quality,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase", deny_unknown_fields)]
pub enum Command {
    /// Sets the quality of one direction. Null takes it down.
    #[serde(rename = "way")]
    Link {
        from: String,
        to: String,
        quality: Option<Quality>,
    },
    Cut {
        from: Vec<Ipv4Addr>,
        to: Vec<Ipv4Addr>,
    },
    Heal,
    /// A reply also proves that all devices exist.
    Stats,
    Stop,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reply {
    Done,
    Stats(Stats),
    Failed(String),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Stats {
    pub lines: Vec<LineStats>,
    /// Packets addressed to no other PoP.
    pub strays: u64,
    /// Pairs of addresses that are cut.
    pub cuts: usize,
    /// Packets in flight.
    pub held: usize,
    pub held_bytes: usize,
    /// The largest delay beyond a packet's due time.
    pub late_max_us: u64,
}

/// One direction of a link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LineStats {
    pub from: String,
    pub to: String,
    pub quality: Option<Quality>,
    #[serde(flatten)]
    pub counts: Counts,
}

/// The packet counters of one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub packets: u64,
    pub bytes: u64,
    /// This includes duplicates.
    pub delivered: u64,
    pub lost: u64,
    pub reordered: u64,
    pub duplicated: u64,
    /// Packets dropped by a full queue.
    pub overflowed: u64,
    pub cut: u64,
    /// Packets dropped while the link was down.
    pub down: u64,
}

/// Sends a command and waits for the reply.
pub fn send_command(socket: &Path, command: &Command) -> Result<Reply> {
    let exchange = || -> Result<Reply> {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
        let mut line = serde_json::to_vec(command)?;
        line.push(b'\n');
        stream.write_all(&line)?;
        let mut answer = String::new();
        BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut answer)?;
        if answer.is_empty() {
            bail!("it closed without an answer");
        }
        Ok(serde_json::from_str(&answer)?)
    };
    match exchange().with_context(|| format!("the WAN emulator at {}", socket.display()))? {
        Reply::Failed(why) => bail!("the WAN emulator: {why}"),
        reply => Ok(reply),
    }
}
