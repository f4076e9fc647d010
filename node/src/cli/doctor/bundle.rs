//! The support archive. It takes only what is listed here, and never a file of the machine.

use std::{
    fs::OpenOptions,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use serde_json::json;

use crate::{
    admin::Diagnosis,
    cli::{NETWORK_TIMEOUT, client::Client, show},
    clock::unix_now,
    config::{self, Sources, without_url_details},
};

/// These responses hold names, addresses and numbers. The metrics also have the URLs of origins, which are cut.
const RESPONSES: [(&str, &str); 3] =
    [("peers.json", "/v1/peers"), ("regions.json", "/v1/regions"), ("metrics.txt", "/metrics")];
const BLOCK_BYTES: usize = 512;

pub(super) async fn write(
    file: &Path,
    diagnosis: &Diagnosis,
    client: &Client,
    sources: Option<&Sources>,
) -> io::Result<()> {
    let mut diagnosis = diagnosis.clone();
    diagnosis.findings.iter_mut().for_each(|finding| finding.detail = None);
    let mut files = vec![
        ("version.txt", format!("starling {}\n", crate::VERSION)),
        ("doctor.txt", show::diagnosis(&diagnosis)),
        ("doctor.json", format!("{:#}\n", json!(diagnosis))),
    ];
    if diagnosis.nodes.is_empty() {
        let lines = |sources| config::load_outline(sources).lines().map(|line| line + "\n").collect();
        files.extend(sources.map(|sources| ("settings.txt", lines(sources))));
    } else {
        for (name, path) in RESPONSES {
            let text = match client.get_bytes(path, NETWORK_TIMEOUT).await {
                Ok(bytes) => without_url_details(&String::from_utf8_lossy(&bytes)),
                Err(_) => format!("the node did not answer {path}\n"),
            };
            files.push((name, text));
        }
    }
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(file)?;
    let mut archive = GzEncoder::new(file, Compression::default());
    for (name, text) in files {
        archive.write_all(&header(&format!("starling-doctor/{name}"), text.len()))?;
        archive.write_all(text.as_bytes())?;
        archive.write_all(&[0; BLOCK_BYTES][..text.len().next_multiple_of(BLOCK_BYTES) - text.len()])?;
    }
    archive.write_all(&[0; 2 * BLOCK_BYTES])?;
    archive.finish().map(drop)
}

/// The ustar header of a regular file (POSIX.1, pax).
fn header(name: &str, bytes: usize) -> [u8; BLOCK_BYTES] {
    let mut header = [0; BLOCK_BYTES];
    let owner = 0;
    // The checksum counts its own field as spaces.
    let numbers =
        format!("0000644\0{owner:07}\0{owner:07}\0{bytes:011o}\0{:011o}\0        0", unix_now().as_secs());
    for (offset, field) in [(0, name), (100, &numbers), (257, "ustar"), (263, "00")] {
        header[offset..][..field.len()].copy_from_slice(field.as_bytes());
    }
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    header
}
