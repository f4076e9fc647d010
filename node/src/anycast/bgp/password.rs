//! The password of a session (TCP MD5, RFC 2385): each segment carries a hash made with it, and a router that wants one
//! drops all others without a word.

use std::{fmt, io, net::IpAddr, os::fd::AsFd};

use nix::{
    libc,
    sys::socket::{SetSockOpt, sockopt::SetStruct},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The longest that the kernel takes, in bytes (`TCP_MD5SIG_MAXKEYLEN`).
pub(super) const BYTES_MAX: usize = 80;

/// A password. It is never told, in whatever form it is asked for.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    /// What is wrong with it.
    pub(super) fn problem(&self) -> Option<String> {
        (!(1..=BYTES_MAX).contains(&self.0.len()))
            .then(|| format!("the password has {} bytes, but must have 1 to {BYTES_MAX}", self.0.len()))
    }

    /// From now on this socket speaks with this router by this password, and not without.
    pub(super) fn sign(&self, socket: &impl AsFd, router: IpAddr) -> io::Result<()> {
        let signed = Signature.set(socket, &signature(router, self.0.as_bytes()));
        signed.map_err(|error| io::Error::other(format!("the kernel rejected the TCP MD5 password: {error}")))
    }
}

impl From<String> for Password {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl Serialize for Password {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("..")
    }
}

impl<'de> Deserialize<'de> for Password {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Text)
    }
}

/// Takes text. Of anything else serde would say what it found: `password = 1234` is one that lacks its quotes.
struct Text;

const NO_TEXT: &str = "a password is text, in quotes";

impl de::Visitor<'_> for Text {
    type Value = Password;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NO_TEXT)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Password, E> {
        Ok(Password(text.to_owned()))
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<Password, E> {
        Err(E::custom(NO_TEXT))
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<Password, E> {
        Err(E::custom(NO_TEXT))
    }

    fn visit_i128<E: de::Error>(self, _: i128) -> Result<Password, E> {
        Err(E::custom(NO_TEXT))
    }

    fn visit_u128<E: de::Error>(self, _: u128) -> Result<Password, E> {
        Err(E::custom(NO_TEXT))
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Password, E> {
        Err(E::custom(NO_TEXT))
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

/// For a key that is not too long.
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

    #[test]
    fn a_password_is_never_told() {
        let password: Password = serde_json::from_str("\"s3cret\"").unwrap();
        assert_eq!(password, Password::from("s3cret".to_owned()));
        for told in [format!("{password:?}"), serde_json::to_string(&password).unwrap()] {
            assert!(!told.contains("s3cret"), "{told}");
        }
        for wrong in ["1234", "-1234", "1234.5"] {
            let error = serde_json::from_str::<Password>(wrong).unwrap_err().to_string();
            assert!(error.contains("in quotes") && !error.contains("1234"), "{error}");
        }
        // As TOML has it.
        type Error = de::value::Error;
        let wide = [
            Password::deserialize(de::value::I128Deserializer::<Error>::new(-1234)),
            Password::deserialize(de::value::U128Deserializer::<Error>::new(1234)),
        ];
        for error in wide.map(|wide| wide.unwrap_err().to_string()) {
            assert!(error.contains("in quotes") && !error.contains("1234"), "{error}");
        }
    }

    /// The kernel compares nothing before there is a connection, but refuses what it cannot read.
    #[test]
    fn the_kernel_takes_it_for_both_families() {
        for router in ["127.0.0.1", "::1"] {
            let router: IpAddr = router.parse().unwrap();
            let socket = std::net::TcpListener::bind((router, 0)).unwrap();
            Password::from("x".repeat(BYTES_MAX)).sign(&socket, router).unwrap();
        }
    }
}
