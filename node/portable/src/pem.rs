//! Certificates and keys as people save them: with a byte-order mark, as UTF-16, indented, with lines of any length or
//! none (secret managers, JSON, `.env`), with `-----END…----------BEGIN…` where a file had no last line end, or as DER.
//!
//! Errors never quote a file's content, because it may be a key.

use std::{fs, io, path::Path};

use rustls::RootCertStore;
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{PemObject, SectionKind},
};

use crate::text;

/// Files that are longer hold no certificates.
const BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("has more than {BYTES_MAX} bytes")]
    TooLong,
    /// A section has no END line.
    #[error("is cut off: a `-----BEGIN` has no `-----END`")]
    Cut,
    /// A section's content is invalid.
    #[error("holds characters that belong into no {0}")]
    Garbled(&'static str),
    /// A password is needed.
    #[error("holds an encrypted key: decrypt it with `openssl pkey -in FILE -out NEW-FILE`")]
    Encrypted,
    /// It holds something else.
    #[error("holds no {wanted}{}", found.as_ref().map(|found| format!(", but a {found}")).unwrap_or_default())]
    Other {
        wanted: &'static str,
        /// The label of the first section.
        found: Option<String>,
    },
}

/// All certificates of a file, in its order.
pub fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    certificates_in(read(file)?)
}

/// Parses all certificates in a file's content.
pub fn certificates_in(bytes: Vec<u8>) -> Result<Vec<CertificateDer<'static>>, PemError> {
    const WANTED: &str = "certificate";
    if is_der(&bytes) {
        return Ok(vec![CertificateDer::from(bytes)]);
    }
    let sections = sections(&text::lossy(bytes))?;
    let mut found = Vec::new();
    for section in sections.iter().filter(|section| section.label.ends_with("CERTIFICATE")) {
        let der = CertificateDer::from_pem_slice(section.pem().as_bytes());
        found.push(der.map_err(|_| PemError::Garbled(WANTED))?);
    }
    match found.is_empty() {
        true => {
            Err(PemError::Other { wanted: WANTED, found: sections.first().map(|first| first.label.clone()) })
        }
        false => Ok(found),
    }
}

/// The first private key of a file.
pub fn key(file: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    key_in(read(file)?)
}

/// Parses the first private key in a file's content.
pub fn key_in(bytes: Vec<u8>) -> Result<PrivateKeyDer<'static>, PemError> {
    const WANTED: &str = "private key";
    if is_der(&bytes) {
        return PrivateKeyDer::try_from(bytes).map_err(|_| PemError::Garbled(WANTED));
    }
    let sections = sections(&text::lossy(bytes))?;
    let Some(section) = sections.iter().find(|section| section.label.ends_with("PRIVATE KEY")) else {
        return Err(PemError::Other {
            wanted: WANTED,
            found: sections.first().map(|first| first.label.clone()),
        });
    };
    if section.label.starts_with("ENCRYPTED") || section.is_encrypted {
        return Err(PemError::Encrypted);
    }
    PrivateKeyDer::from_pem_slice(section.pem().as_bytes()).map_err(|_| PemError::Garbled(WANTED))
}

/// The system's root certificates, plus those in this file.
pub fn roots(file: Option<&Path>) -> Result<RootCertStore, PemError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    for authority in file.map(certificates).transpose()?.into_iter().flatten() {
        roots.add(authority).map_err(|_| PemError::Garbled("certificate"))?;
    }
    Ok(roots)
}

fn read(file: &Path) -> Result<Vec<u8>, PemError> {
    if fs::metadata(file)?.len() > BYTES_MAX {
        return Err(PemError::TooLong);
    }
    Ok(fs::read(file)?)
}

/// Detects a SEQUENCE with a long-form length, which all but the shortest certificates and keys have.
fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x81..=0x84, ..])
        || matches!(bytes, [0x30, length, ..] if usize::from(*length) + 2 == bytes.len())
}

/// The content between a BEGIN and an END line.
struct Section {
    label: String,
    /// Without white space.
    base64: String,
    is_encrypted: bool,
}

impl Section {
    /// The RFC 7468 encoding.
    fn pem(&self) -> String {
        let Self { label, base64, .. } = self;
        let mut pem = format!("-----BEGIN {label}-----\n");
        for (at, letter) in base64.chars().enumerate() {
            if at > 0 && at % 64 == 0 {
                pem.push('\n');
            }
            pem.push(letter);
        }
        pem.push_str(&format!("\n-----END {label}-----\n"));
        pem
    }
}

fn sections(text: &str) -> Result<Vec<Section>, PemError> {
    let mut sections = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once("-----BEGIN ") {
        let (label, after) = after.split_once("-----").ok_or(PemError::Cut)?;
        let (body, after) = after.split_once(&format!("-----END {label}-----")).ok_or(PemError::Cut)?;
        rest = after;
        // Line ends may be escaped.
        let body = body.replace("\\r", "").replace("\\n", "\n");
        // OpenSSL writes encryption headers before the first empty line (RFC 1421).
        let (fields, base64) = match body.contains("Proc-Type:") {
            true => body.split_once("\n\n").or_else(|| body.split_once("\r\n\r\n")).unwrap_or((&body, "")),
            false => ("", &*body),
        };
        sections.push(Section {
            label: label.to_owned(),
            base64: base64.split_whitespace().collect(),
            is_encrypted: fields.contains("ENCRYPTED"),
        });
    }
    // Errors quote only standard labels.
    for section in &mut sections {
        if SectionKind::try_from(section.label.as_bytes()).is_err() && !section.label.contains("PRIVATE KEY")
        {
            "section of another kind".clone_into(&mut section.label);
        }
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};
    use tempfile::TempDir;

    use super::*;

    fn written(bytes: impl AsRef<[u8]>) -> (TempDir, std::path::PathBuf) {
        let dir = TempDir::new().expect("a directory");
        let file = dir.path().join("file");
        fs::write(&file, bytes).expect("written");
        (dir, file)
    }

    fn pair() -> (String, String) {
        let key = KeyPair::generate().expect("a key");
        let certificate =
            CertificateParams::new(vec!["a.example".to_owned()]).expect("a name").self_signed(&key);
        (certificate.expect("signed").pem(), key.serialize_pem())
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let (certificate, key_pem) = pair();
        let (_dir, file) = written(&key_pem);
        let expected = key(&file).expect("a key");
        let one_line = key_pem.replace('\n', "");
        let wide = |text: &str| {
            [&[0xff, 0xfe][..], &text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()].concat()
        };
        for variant in [
            one_line.clone().into_bytes(),
            key_pem.replace('\n', "\\n").into_bytes(),
            key_pem.replace('\n', "\r\n    ").into_bytes(),
            format!("\u{feff}{key_pem}").into_bytes(),
            wide(&key_pem),
            format!("{certificate}{key_pem}").into_bytes(),
            expected.secret_der().to_vec(),
            [b"friendlyName: M\xfcller\n", key_pem.as_bytes()].concat(),
        ] {
            let (_dir, file) = written(&variant);
            let found =
                key(&file).unwrap_or_else(|error| panic!("{:?}: {error}", String::from_utf8_lossy(&variant)));
            assert_eq!(found.secret_der(), expected.secret_der());
        }
        let joined = format!("{}{}", certificate.trim_end(), certificate.trim_end());
        let (_dir, file) = written(joined);
        assert_eq!(certificates(&file).expect("both").len(), 2);
    }

    #[test]
    fn an_unreadable_key_is_reported_without_its_content() {
        let (certificate, key_pem) = pair();
        let secret: String = key_pem.lines().nth(1).expect("a line").chars().take(12).collect();
        let encrypted = key_pem.replace("BEGIN ", "BEGIN ENCRYPTED ").replace("END ", "END ENCRYPTED ");
        let fields = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
        for (text, expected) in [
            (key_pem.replace("-----END", "----END"), "is cut off"),
            (encrypted, "is encrypted key: decrypt".trim_start_matches("is ")),
            (key_pem.replacen("KEY-----\n", fields, 1), "encrypted key: decrypt"),
            (key_pem.replace(&secret, "?"), "characters that belong into no private key"),
            (certificate, "holds no private key, but a CERTIFICATE"),
            (String::new(), "holds no private key"),
            (secret.clone(), "holds no private key"),
        ] {
            let (_dir, file) = written(&text);
            let error = key(&file).map(drop).expect_err("refused");
            let told = format!("{error} {error:?}");
            assert!(told.contains(expected), "{told}");
            assert!(!told.contains(&secret), "{told}");
        }
    }
}
