//! TCP MD5 signatures (RFC 2385). A router that requires them silently drops other segments.

use std::{fmt, io, net::IpAddr, os::fd::AsFd};

use nix::{
    libc,
    sys::socket::{SetSockOpt, sockopt::SetStruct},
};

/// The longest that the kernel takes, in bytes (`TCP_MD5SIG_MAXKEYLEN`).
pub(super) const BYTES_MAX: usize = 80;

/// A password that is redacted in all output.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    pub(super) fn new(text: String) -> Result<Self, String> {
        match text.len() {
            1..=BYTES_MAX => Ok(Self(text)),
            bytes => Err(format!("the password has {bytes} bytes, and may have 1 to {BYTES_MAX}")),
        }
    }

    /// Requires this password on all segments exchanged with the router.
    pub(super) fn sign(&self, socket: &impl AsFd, router: IpAddr) -> io::Result<()> {
        let signed = Signature.set(socket, &signature(router, self.0.as_bytes()));
        signed.map_err(|error| io::Error::other(format!("the kernel rejected the TCP MD5 password: {error}")))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// `struct tcp_md5sig` of linux/tcp.h: a `sockaddr_storage`, then flags, prefix length, key length, interface and key.
type TcpMd5Sig = [u8; 216];

const KEY_LENGTH_AT: usize = 130;
const KEY_AT: usize = 136;

/// The socket option. The macro brings the call, which is `unsafe`, from its own crate.
#[derive(Clone, Copy, Debug)]
struct Signature;

nix::setsockopt_impl!(Signature, libc::IPPROTO_TCP, libc::TCP_MD5SIG, TcpMd5Sig, SetStruct<TcpMd5Sig>);

/// `key` must fit the kernel's limit.
fn signature(router: IpAddr, key: &[u8]) -> TcpMd5Sig {
    let mut bytes = [0; 216];
    let mut put = |at: usize, part: &[u8]| bytes[at..at + part.len()].copy_from_slice(part);
    // The kernel does not look at the port.
    match router {
        IpAddr::V4(v4) => {
            put(0, &(libc::AF_INET as u16).to_ne_bytes());
            put(4, &v4.octets());
        }
        IpAddr::V6(v6) => {
            put(0, &(libc::AF_INET6 as u16).to_ne_bytes());
            put(8, &v6.octets());
        }
    }
    let key = &key[..key.len().min(BYTES_MAX)];
    put(KEY_LENGTH_AT, &(key.len() as u16).to_ne_bytes());
    put(KEY_AT, key);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel compares nothing before there is a connection, but refuses what it cannot read.
    #[test]
    fn the_kernel_takes_it_for_both_families() {
        for router in ["127.0.0.1", "::1"] {
            let router: IpAddr = router.parse().unwrap();
            let socket = std::net::TcpListener::bind((router, 0)).unwrap();
            Password::new("x".repeat(BYTES_MAX)).unwrap().sign(&socket, router).unwrap();
        }
    }
}
