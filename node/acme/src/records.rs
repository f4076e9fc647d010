//! Persistent ACME state: the account, and each name's certificate and key.
//!
//! A record is a file readable only by its owner. Two header lines give its source and creation time. The secret
//! follows: standard PEM, or the account in the format of `instant-acme`.

use std::{
    collections::BTreeMap,
    fs, io,
    ops::Range,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use rustls_pki_types::CertificateDer;
use starling_base::{identity, pem, text};
use starling_proto::UnixMs;

use super::plan;

/// The account's record name. It cannot collide with a host, which contains a dot.
pub const ACCOUNT: &str = "account";
/// The name prefix of uploaded certificates. No host starts with it.
pub const UPLOADED: char = '@';
/// The `directory` of an uploaded certificate.
pub const UPLOAD: &str = "uploaded";

/// Record size limit. A chain has a few certificates of 2 to 3 KiB.
const BYTES_MAX: usize = 128 << 10;
const DAY_MS: u64 = 24 * 3_600_000;
/// A certificate is dropped this long after expiry, since its name is no longer served.
const FORGOTTEN_AFTER_MS: u64 = 30 * DAY_MS;
/// Tombstones outlast any certificate, because an absent node may still have the deleted one.
const DELETED_FOR_MS: u64 = 400 * DAY_MS;

/// A secret and its provenance.
#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    /// The directory URL of the issuing CA.
    pub directory: String,
    /// The creation time. The newer of two records wins.
    pub at_ms: UnixMs,
    pub secret: String,
}

impl Record {
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() > BYTES_MAX {
            return None;
        }
        let (head, secret) = text.split_once("\n\n")?;
        let mut lines = head.lines();
        let directory = lines.next()?.strip_prefix("Directory: ")?.to_owned();
        let at_ms = lines.next()?.strip_prefix("Made-Ms: ")?.parse().ok()?;
        Some(Self { directory, at_ms, secret: secret.to_owned() })
    }

    /// Whether it can be read again.
    pub fn fits(&self) -> bool {
        self.to_string().len() <= BYTES_MAX
    }

    /// Returns the leaf certificate and its validity period, if the record has one.
    fn leaf(&self) -> Option<(CertificateDer<'static>, Range<UnixMs>)> {
        let leaf = pem::certificates_in(self.secret.clone().into()).ok()?.into_iter().next()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&leaf).ok()?;
        let ms = |seconds: i64| u64::try_from(seconds).unwrap_or_default().saturating_mul(1_000);
        let validity = parsed.validity();
        let valid = ms(validity.not_before.timestamp())..ms(validity.not_after.timestamp());
        Some((leaf, valid))
    }
}

impl std::fmt::Display for Record {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Directory: {}\nMade-Ms: {}\n\n{}", self.directory, self.at_ms, self.secret)
    }
}

/// A record, and what is to be known of it at each look.
pub struct StoredRecord {
    pub record: Record,
    /// The leaf and its validity period; `None` for the account.
    pub leaf: Option<(CertificateDer<'static>, Range<UnixMs>)>,
}

impl StoredRecord {
    /// Reads the certificate in it.
    pub fn of(record: Record) -> Self {
        Self { leaf: record.leaf(), record }
    }

    /// Whether this is a tombstone, which carries a deletion to nodes that were absent.
    pub fn is_deleted(&self) -> bool {
        self.record.secret.is_empty()
    }

    /// Whether the record is old enough to drop. An upload never is, since the clock may be wrong and nothing can replace it.
    pub fn is_forgotten(&self, now: UnixMs) -> bool {
        match &self.leaf {
            Some(_) if self.record.directory == UPLOAD => false,
            Some((_, valid)) => valid.end.saturating_add(FORGOTTEN_AFTER_MS) < now,
            None => self.is_deleted() && self.record.at_ms.saturating_add(DELETED_FOR_MS) < now,
        }
    }
}

/// The directory of all records.
#[derive(Clone, Debug)]
pub struct RecordStore(PathBuf);

impl RecordStore {
    /// The directory is created on the first write.
    pub fn of(data: &Path) -> Self {
        Self(data.join("acme"))
    }

    /// Where the record of this name is, or would be.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(if name == ACCOUNT { ACCOUNT.to_owned() } else { format!("{name}.pem") })
    }

    /// Returns the record name for this path, if any.
    pub fn name_in(&self, file: &Path) -> Option<String> {
        let name = file.strip_prefix(&self.0).ok()?.to_str()?;
        Some(name.strip_suffix(".pem").unwrap_or(name).to_owned())
    }

    /// Reads all records. Unreadable ones are logged and later re-created.
    pub fn read(&self, now: UnixMs) -> io::Result<BTreeMap<String, StoredRecord>> {
        let mut records = BTreeMap::new();
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(records),
            entries => entries?,
        };
        for entry in entries {
            let file = entry?.path();
            let Some(name) = self.name_in(&file).filter(|name| is_name(name)) else { continue };
            let record = text::read(&file).map(|text| Record::parse(&text));
            match record.map(|record| record.map(StoredRecord::of)) {
                Ok(Some(kept)) if kept.is_forgotten(now) => fs::remove_file(&file)?,
                Ok(Some(kept)) => drop(records.insert(name, kept)),
                Ok(None) => tracing::warn!(file = %file.display(), "it holds no certificate of ours"),
                Err(error) => tracing::warn!(file = %file.display(), %error, "a certificate cannot be read"),
            }
        }
        Ok(records)
    }

    /// Writes a record durably.
    pub fn write(&self, name: &str, record: &Record) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        identity::replace_secret(&self.file(name), &record.to_string())
    }
}

/// Whether a record may be called this.
pub fn is_name(name: &str) -> bool {
    name == ACCOUNT
        || plan::is_orderable(name)
        || plan::is_wildcard(name)
        || name.strip_prefix(UPLOADED).is_some_and(is_label)
}

/// Whether an uploaded certificate may be called this.
pub fn is_label(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
    (1..=64).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_record_is_read_as_it_was_written_and_for_its_owner_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = RecordStore::of(dir.path());
        assert!(store.read(0).expect("there is none yet").is_empty());
        let record = |at_ms| Record {
            directory: "https://ca.example/dir".to_owned(),
            at_ms,
            secret: "one\n\ntwo\n".to_owned(),
        };
        for at_ms in [1, 2] {
            store.write("a.example", &record(at_ms)).expect("written");
        }
        store.write(ACCOUNT, &record(3)).expect("written");
        store.write("@shop", &Record { secret: String::new(), ..record(4) }).expect("written");
        fs::write(store.file("b.example"), "Directory: cut off").expect("written");
        fs::write(dir.path().join("acme/a.example.pem.new"), "cut off").expect("written");
        let read = store.read(0).expect("read").into_iter().map(|(name, kept)| (name, kept.record));
        let deleted = Record { secret: String::new(), ..record(4) };
        let expected = [("@shop", deleted), ("a.example", record(2)), (ACCOUNT, record(3))];
        assert!(read.eq(expected.map(|(name, record)| (name.to_owned(), record))));
        let later = store.read(DELETED_FOR_MS + 5).expect("read");
        assert!(!later.contains_key("@shop"), "all nodes know by then");
        let mode = fs::metadata(store.file("a.example")).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
