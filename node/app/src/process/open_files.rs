//! The limit of open files, which includes sockets.
//!
//! The soft limit is often 1024, so the node raises it. A node without free descriptors cannot even accept a readiness
//! check. It therefore reserves some for its own work and gives clients the rest.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The reserve for the disk, origins, peers and the admin API.
pub const OTHERS: u64 = 1_000;

/// Raises the limit as far as allowed, and returns the number of clients that fit. It logs a result below
/// `connections_max`.
pub fn raise(connections_max: usize) -> usize {
    let limit = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(soft, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map(|()| hard).or(Ok(soft)));
    let Ok(files) = limit else { return connections_max };
    let clients = clients(files, connections_max);
    if clients < connections_max {
        let wanted = connections_max as u64 + OTHERS;
        tracing::warn!(
            "limits.connections_max is {connections_max}, but the system lets this process open {files} files only: it \
             takes {clients} clients at a time. Allow it {wanted} files (systemd: LimitNOFILE={wanted}; in a shell: \
             ulimit -Hn {wanted}), or lower the setting"
        );
    }
    clients
}

/// The number of clients that fit into this limit.
pub fn clients(files: u64, connections_max: usize) -> usize {
    let room = files - OTHERS.min(files / 2);
    usize::try_from(room).map_or(connections_max, |room| room.min(connections_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_one() {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("it is told");
        setrlimit(Resource::RLIMIT_NOFILE, hard / 2, hard).expect("it may be lowered");
        raise(1);
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE), Ok((hard, hard)));
    }

    #[test]
    fn clients_leave_files_for_the_node() {
        assert_eq!(clients(1 << 20, 20_000), 20_000);
        assert_eq!(clients(21_000, 20_000), 20_000);
        assert_eq!(clients(20_999, 20_000), 19_999);
        assert_eq!(clients(1_024, 20_000), 512);
        assert_eq!(clients(100, 20_000), 50);
    }
}
