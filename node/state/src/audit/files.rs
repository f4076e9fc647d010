//! The audit log on disk: for each kind of entry, a file of JSON lines and its predecessor.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::PathBuf,
};

use starling_api::audit::{AuditEntry, AuditFilter, AuditKind};

const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Default)]
pub(super) struct Files {
    pub dir: PathBuf,
}

impl Files {
    /// Appends and syncs.
    pub fn append(&self, entries: &[AuditEntry]) -> io::Result<()> {
        for kind in AuditKind::ALL {
            let mut lines = Vec::new();
            for entry in entries.iter().filter(|entry| entry.kind == kind) {
                serde_json::to_writer(&mut lines, entry)?;
                lines.push(b'\n');
            }
            if !lines.is_empty() {
                self.append_lines(kind, lines)?;
            }
        }
        Ok(())
    }

    /// The newest entries that match, the newest first.
    pub fn read(&self, filter: &AuditFilter) -> io::Result<Vec<AuditEntry>> {
        let mut found = BTreeMap::<String, AuditEntry>::new();
        let kinds = AuditKind::ALL.into_iter().filter(|kind| filter.kind.is_none_or(|one| one == *kind));
        for path in kinds.flat_map(|kind| self.paths(kind)) {
            let bytes = match fs::read(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                bytes => bytes?,
            };
            for line in String::from_utf8_lossy(&bytes).lines().rev() {
                // The id leads the line, so most lines need no parsing.
                let id = line.strip_prefix(r#"{"id":""#).unwrap_or_default();
                if found.len() == filter.limit
                    && found.keys().next().is_some_and(|oldest| id < oldest.as_str())
                {
                    continue;
                }
                if let Some(entry) = serde_json::from_str(line).ok().filter(|entry| filter.matches(entry)) {
                    found.insert(entry.id.clone(), entry);
                }
                if found.len() > filter.limit {
                    found.pop_first();
                }
            }
        }
        Ok(found.into_values().rev().collect())
    }

    fn append_lines(&self, kind: AuditKind, mut lines: Vec<u8>) -> io::Result<()> {
        let [current, previous] = self.paths(kind);
        fs::create_dir_all(&self.dir)?;
        if fs::metadata(&current).is_ok_and(|file| file.len() + lines.len() as u64 > FILE_BYTES_MAX) {
            fs::rename(&current, previous)?;
        }
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(current)?;
        let mut last = *b"\n";
        file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
        // A crash may have cut the last line short.
        if last != *b"\n" {
            lines.insert(0, b'\n');
        }
        file.write_all(&lines)?;
        file.sync_data()
    }

    fn paths(&self, kind: AuditKind) -> [PathBuf; 2] {
        ["", ".old"].map(|suffix| self.dir.join(format!("{}.v1{suffix}", kind.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &str = r#"{"id":"0001-ab","time":"2026-01-31T12:00:00.000Z","node":"lon-1","kind":"change","author":{"kind":"token","name":"ci","user":"ann"},"action":"setService","target":"/v1/services/shop","service":"shop","detail":"version 2","status":200}"#;

    #[test]
    fn a_flood_of_purges_is_bounded_and_leaves_the_changes_and_a_torn_line_costs_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files { dir: dir.path().to_owned() };
        fs::write(dir.path().join("change.v1"), format!("{FIXTURE}\n{}", &FIXTURE[..40])).unwrap();
        let first: AuditEntry = serde_json::from_str(FIXTURE).unwrap();
        files.append(&[AuditEntry { id: "0002-ab".to_owned(), ..first.clone() }]).unwrap();
        for number in 10..22 {
            let (id, detail) = (format!("00{number}-ab"), Some("x".repeat(1 << 20)));
            files.append(&[AuditEntry { id, kind: AuditKind::Purge, detail, ..first.clone() }]).unwrap();
        }
        let ids = |filter: AuditFilter| -> Vec<String> {
            files.read(&filter).unwrap().into_iter().map(|entry| entry.id[2..4].to_owned()).collect()
        };
        let all = AuditFilter { limit: 100, ..AuditFilter::default() };
        assert_eq!(ids(all.clone()), ["21", "20", "19", "18", "17", "16", "02", "01"]);
        assert_eq!(ids(AuditFilter { limit: 2, before: Some("0017-ab".to_owned()), ..all }), ["16", "02"]);
    }
}
