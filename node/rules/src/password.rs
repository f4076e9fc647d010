//! The lines of an `htpasswd` file, and `Authorization: Basic` (RFC 7617).

use std::fmt;

use aws_lc_rs::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512, digest};
use base64::{Engine, prelude::BASE64_STANDARD};
use md5::{Digest, Md5};

/// Longer credentials are refused unread, since the time of a hash grows with them.
const CREDENTIALS_BYTES_MAX: usize = 1 << 10;
/// A hash of SHA-2 with more rounds would take minutes.
const ROUNDS_MAX: usize = 1_000_000;
/// The cost of new hashes. Each wrong guess of a visitor costs the node as much.
const BCRYPT_COST: u32 = 10;
/// bcrypt ignores the rest of a longer password.
pub const PASSWORD_BYTES_MAX: usize = 72;

#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    hash: String,
}

/// The name and the password in the value of `Authorization`.
pub fn credentials(authorization: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = authorization.split_at_checked(6)?;
    if !scheme.eq_ignore_ascii_case(b"basic ") || encoded.len() > CREDENTIALS_BYTES_MAX {
        return None;
    }
    let decoded = BASE64_STANDARD.decode(encoded.trim_ascii()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((decoded[..colon].to_vec(), decoded[colon + 1..].to_vec()))
}

/// Hashes a password as `htpasswd -B` does. This is heavy work.
pub fn hash(password: &str, salt: [u8; 16]) -> String {
    let parts = bcrypt::hash_with_salt(password, BCRYPT_COST, salt).expect("the cost is valid");
    parts.format_for_version(bcrypt::Version::TwoY)
}

impl User {
    /// Reads `NAME:HASH`. The error does not repeat the hash.
    pub fn parse(line: &str) -> Result<Self, String> {
        let (name, rest) =
            line.trim().split_once(':').ok_or("a user is `NAME:HASH`, as `htpasswd -nB NAME` prints it")?;
        // nginx allows a comment after the hash.
        let hash = rest.split(':').next().unwrap_or_default();
        let is_known = ["$apr1$", "$1$", "{SHA}", "{PLAIN}"].iter().any(|start| hash.starts_with(start));
        if !is_known && ShaCrypt::of(hash).is_none() && hash.parse::<bcrypt::HashParts>().is_err() {
            return Err(format!(
                "the hash of {name:?} is not bcrypt, MD5, SHA-2, {{SHA}} or {{PLAIN}}: use `htpasswd -B`"
            ));
        }
        Ok(Self { name: name.to_owned(), hash: hash.to_owned() })
    }

    /// The users of a file.
    pub fn all_in(text: &str) -> Result<Vec<Self>, String> {
        text.lines()
            .filter(|line| !line.trim().is_empty() && !line.starts_with('#'))
            .map(Self::parse)
            .collect()
    }

    /// This may take a second.
    pub fn has_password(&self, password: &[u8]) -> bool {
        let computed = match self.hash.split('$').collect::<Vec<_>>()[..] {
            ["", kind @ ("apr1" | "1"), salt, _] => {
                md5_crypt(&format!("${kind}$"), salt, password).into_bytes()
            }
            _ if let Some(scheme) = ShaCrypt::of(&self.hash) => scheme.hash(password).into_bytes(),
            ["", ..] => return bcrypt::verify(password, &self.hash).unwrap_or(false),
            _ if self.hash.starts_with("{SHA}") => {
                format!("{{SHA}}{}", BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password)))
                    .into_bytes()
            }
            _ => [b"{PLAIN}", password].concat(),
        };
        // Hashes of BLAKE3 are compared in constant time.
        blake3::hash(&computed) == blake3::hash(self.hash.as_bytes())
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

/// The MD5 scheme of `crypt`, which is the default of `htpasswd`.
fn md5_crypt(magic: &str, salt: &str, password: &[u8]) -> String {
    let hash = |parts: &[&[u8]]| Md5::digest(parts.concat()).to_vec();
    let mut first = [password, magic.as_bytes(), salt.as_bytes()].concat();
    first.extend(repeated(&hash(&[password, salt.as_bytes(), password]), password.len()));
    first.extend(bits(password.len()).map(|is_set| if is_set { 0 } else { password[0] }));
    let sum = stretch(hash, &first, 1_000, password, salt.as_bytes());
    format!("{magic}{salt}${}", digits(&sum, [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11]))
}

/// The schemes `$5$` and `$6$` of `crypt`.
struct ShaCrypt<'a> {
    /// All before the digits.
    head: &'a str,
    algorithm: &'static Algorithm,
    rounds: usize,
    salt: &'a [u8],
}

impl<'a> ShaCrypt<'a> {
    fn of(hash: &'a str) -> Option<Self> {
        let (head, _) = hash.rsplit_once('$')?;
        let (kind, rounds, salt) = match head.split('$').collect::<Vec<_>>()[..] {
            ["", kind, salt] => (kind, 5_000, salt),
            ["", kind, rounds, salt] => (kind, rounds.strip_prefix("rounds=")?.parse().ok()?, salt),
            _ => return None,
        };
        let (_, algorithm) =
            [("5", &SHA256), ("6", &SHA512)].into_iter().find(|(known, _)| *known == kind)?;
        (rounds <= ROUNDS_MAX).then_some(Self { head, algorithm, rounds, salt: salt.as_bytes() })
    }

    fn hash(&self, password: &[u8]) -> String {
        let hash = |parts: &[&[u8]]| digest(self.algorithm, &parts.concat()).as_ref().to_vec();
        let (salt, other) = (self.salt, hash(&[password, self.salt, password]));
        let mut first = [password, salt, &repeated(&other, password.len())].concat();
        first.extend(bits(password.len()).flat_map(|is_set| if is_set { &other[..] } else { password }));
        let derived = |text: &[u8], times| repeated(&hash(&[&text.repeat(times)]), text.len());
        let salt = derived(salt, 16 + usize::from(hash(&[&first])[0]));
        let sum = stretch(hash, &first, self.rounds, &derived(password, password.len()), &salt);
        // Each group has a byte from each third of the sum, and the thirds take turns to come first.
        let (third, turn, rest): (_, _, &[_]) =
            if sum.len() == 32 { (10, 2, &[31, 30]) } else { (21, 1, &[63]) };
        let order =
            (0..third).flat_map(|group| (0..3).map(move |at| group + (at + group * turn) % 3 * third));
        format!("{}${}", self.head, digits(&sum, order.chain(rest.iter().copied())))
    }
}

/// The rounds that all schemes of `crypt` share.
fn stretch(
    hash: impl Fn(&[&[u8]]) -> Vec<u8>,
    first: &[u8],
    rounds: usize,
    password: &[u8],
    salt: &[u8],
) -> Vec<u8> {
    (0..rounds).fold(hash(&[first]), |sum, round| {
        let (start, end) = if round & 1 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        hash(&[
            start,
            if round % 3 == 0 { &[] } else { salt },
            if round % 7 == 0 { &[] } else { password },
            end,
        ])
    })
}

fn repeated(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().cycle().take(length).collect()
}

/// The binary digits of a number, from the lowest.
fn bits(number: usize) -> impl Iterator<Item = bool> {
    (0..usize::BITS - number.leading_zeros()).map(move |at| number >> at & 1 == 1)
}

/// Writes the bytes of a sum in this order, three at a time.
fn digits(sum: &[u8], order: impl IntoIterator<Item = usize>) -> String {
    const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let order: Vec<_> = order.into_iter().collect();
    let digits = order.chunks(3).flat_map(|group| {
        let bits = group.iter().fold(0, |bits, at| bits << 8 | usize::from(sum[*at]));
        (0..=group.len()).map(move |digit| char::from(DIGITS[bits >> (6 * digit) & 63]))
    });
    digits.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_of_other_programs_are_verified() {
        // These come from `openssl passwd`, `openssl sha1` and the C library's `crypt`.
        for hash in [
            "$apr1$abcdefgh$T64oOxnD8c28.dQa.2Lty1",
            "$1$abc$n6H250boi0sp0yw9RWhqY0",
            "$5$abc$MiprnnGLGEpAfkAJ9RMpQdoAlj65fcZkQV70K7yKXa/",
            "$6$abc$gDRynJ6bv/lKH0en4n.v8b9a0m6LmPOfa/D9Zlr338Pbs1KPSGcD0vvBeubjZOchtoFf6ZB7FJLWP45mvkXCh.",
            "$6$rounds=1000$abc$T/VoLjX2QrHMGse5qGcGKXqZAM4/7BRMew5D44u0FfFVnTVZMxQu6mVPThREVK4UbnACKwrKl1LmLEfHrdaya/",
            "{SHA}W8r/fyL/UzygmbNAjq2HbA67qac=",
            "$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy",
            "{PLAIN}open sesame",
        ] {
            let user = User::parse(&format!("ann:{hash}")).unwrap();
            assert!(
                user.has_password(b"open sesame")
                    && !user.has_password(b"open sesam")
                    && !user.has_password(b""),
                "{hash}"
            );
        }
        assert!(!User::parse("ann:secret").unwrap_err().contains("secret"));
    }
}
