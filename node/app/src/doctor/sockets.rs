//! Finds the listening sockets of this machine and their processes, in `/proc`.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Tcp,
    Udp,
}

/// Each table of the kernel, with the state that a listening socket has in it.
const TABLES: [(&str, Transport, &str); 4] = [
    ("/proc/net/tcp", Transport::Tcp, "0A"),
    ("/proc/net/tcp6", Transport::Tcp, "0A"),
    ("/proc/net/udp", Transport::Udp, "07"),
    ("/proc/net/udp6", Transport::Udp, "07"),
];

pub(super) struct Listening {
    pub transport: Transport,
    pub address: SocketAddr,
    /// The user who has created the socket.
    pub user: u32,
    /// Only root sees the processes of other users.
    pub holders: Vec<Holder>,
    /// The target of its links in `/proc/PID/fd`.
    link: PathBuf,
}

#[derive(Clone)]
pub(super) struct Holder {
    pub pid: u32,
    pub program: String,
    /// Whether the process has the store of the data directory open.
    pub has_store: bool,
}

/// The sockets that listen on these ports.
pub(super) fn listening(ports: &[u16], data: &Path) -> Vec<Listening> {
    let mut sockets = Vec::new();
    for (table, transport, state) in TABLES {
        let Ok(table) = File::open(table) else { continue };
        let lines = BufReader::new(table).lines().map_while(Result::ok);
        let all = lines.filter_map(|line| parse_line(&line, transport, state));
        sockets.extend(all.filter(|socket| ports.contains(&socket.address.port())));
    }
    if sockets.is_empty() {
        return sockets;
    }

    let index = fs::canonicalize(data.join("index")).ok();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Ok(pid) = process.file_name().to_string_lossy().parse() {
            add_holder(&mut sockets, pid, index.as_deref());
        }
    }
    sockets
}

/// Adds a process to the sockets that it holds.
fn add_holder(sockets: &mut [Listening], pid: u32, index: Option<&Path>) {
    let mut held = Vec::new();
    let mut has_store = false;
    for descriptor in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
        let Ok(link) = fs::read_link(descriptor.path()) else { continue };
        has_store |= index.is_some_and(|index| link.starts_with(index));
        held.extend(sockets.iter().position(|socket| socket.link == link));
    }

    let program = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let holder = Holder { pid, program: program.trim().escape_debug().to_string(), has_store };
    for position in held {
        sockets[position].holders.push(holder.clone());
    }
}

/// See proc_net(5).
fn parse_line(line: &str, transport: Transport, wanted_state: &str) -> Option<Listening> {
    let fields = Vec::from_iter(line.split_whitespace());
    let [_, local, _, state, _, _, _, user, _, inode, ..] = fields[..] else { return None };
    if state != wanted_state {
        return None;
    }

    let (ip, port) = local.split_once(':')?;
    let mut bytes = hex::decode(ip).ok()?;
    // The kernel prints each 32 bits of the address as a number.
    if cfg!(target_endian = "little") {
        for word in bytes.chunks_mut(4) {
            word.reverse();
        }
    }
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?),
    };
    Some(Listening {
        transport,
        address: SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?),
        user: user.parse().ok()?,
        holders: Vec::new(),
        link: format!("socket:[{inode}]").into(),
    })
}
