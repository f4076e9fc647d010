//! The lines of an `htpasswd` file, and `Authorization: Basic` (RFC 7617).

use std::fmt;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{Engine, prelude::BASE64_STANDARD};
use md5::{Digest, Md5};

/// Longer credentials are refused unread, since the time of a hash grows with them.
const CREDENTIALS_BYTES_MAX: usize = 1 << 10;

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

impl User {
    /// Reads `NAME:HASH`. The error does not repeat the hash.
    pub fn parse(line: &str) -> Result<Self, String> {
        let (name, rest) =
            line.trim().split_once(':').ok_or("a user is `NAME:HASH`, as `htpasswd -nB NAME` prints it")?;
        // nginx allows a comment after the hash.
        let hash = rest.split(':').next().unwrap_or_default();
        let is_known = ["$apr1$", "$1$", "{SHA}", "{PLAIN}"].iter().any(|start| hash.starts_with(start));
        if !is_known && hash.parse::<bcrypt::HashParts>().is_err() {
            return Err(format!(
                "the hash of {name:?} is not bcrypt, MD5, {{SHA}} or {{PLAIN}}: use `htpasswd -B`"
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
    const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let hash = |parts: &[&[u8]]| <[u8; 16]>::from(Md5::digest(parts.concat()));
    let mut first = [password, magic.as_bytes(), salt.as_bytes()].concat();
    first.extend(hash(&[password, salt.as_bytes(), password]).iter().cycle().take(password.len()));
    let lengths = std::iter::successors(Some(password.len()), |length| Some(length >> 1))
        .take_while(|length| *length > 0);
    first.extend(lengths.map(|length| if length & 1 == 1 { 0 } else { password[0] }));
    let sum = (0..1_000).fold(hash(&[&first]), |sum, round| {
        let (start, end) = if round & 1 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt = if round % 3 == 0 { &[] } else { salt.as_bytes() };
        hash(&[start, salt, if round % 7 == 0 { &[] } else { password }, end])
    });
    let groups: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];
    let digits = groups.into_iter().flat_map(|group| {
        let bits = group.iter().fold(0, |bits, at| bits << 8 | usize::from(sum[*at]));
        (0..=group.len()).map(move |digit| char::from(DIGITS[bits >> (6 * digit) & 63]))
    });
    format!("{magic}{salt}${}", digits.collect::<String>())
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
