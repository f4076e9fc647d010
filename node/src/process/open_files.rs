//! How many files, sockets among them, the process may have open.
//!
//! Shells and service managers start a process with a soft limit that is far below the hard one, often 1024; a process
//! may raise it by itself. A node that is out of files accepts nobody, neither a client nor who asks whether it is
//! ready, so what the limit leaves for clients is theirs, and the rest is kept for the node's own work.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// For the disk, origins, other nodes and the admin API.
const OTHERS: u64 = 1_000;

/// Raises the limit as far as the process may, and answers how many clients at a time it has room for:
/// `connections_max`, or fewer, which is logged.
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

/// As many clients as so many files have room for.
fn clients(files: u64, connections_max: usize) -> usize {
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
