//! The support archive. It takes only what is listed here, and never a file of the machine.

use std::{
    io::{self, Write},
    path::Path,
};

use serde_json::json;
use starling_api::doctor::Diagnosis;
use starling_inputs::{tar, urls::without_url_details};
use starling_portable::{clock::unix_now, private_file};

use super::LocalNode;
use crate::{Client, NETWORK_TIMEOUT, show};

/// These responses hold names, addresses and numbers. The metrics also have the URLs of origins, which are cut.
const RESPONSES: [(&str, &str); 3] =
    [("peers.json", "/v1/peers"), ("regions.json", "/v1/regions"), ("metrics.txt", "/metrics")];

pub(super) async fn write(
    file: &Path,
    diagnosis: &Diagnosis,
    client: &Client,
    local: Option<&dyn LocalNode>,
    version: &str,
) -> io::Result<()> {
    let mut diagnosis = diagnosis.clone();
    diagnosis.findings.iter_mut().for_each(|finding| finding.detail = None);
    let mut files = vec![
        ("version.txt", format!("starling {version}\n")),
        ("doctor.txt", show::diagnosis(&diagnosis)),
        ("doctor.json", format!("{:#}\n", json!(diagnosis))),
    ];
    if diagnosis.nodes.is_empty() {
        files.extend(local.map(|node| ("settings.txt", node.settings())));
    } else {
        for (name, path) in RESPONSES {
            let text = match client.get_bytes(path, NETWORK_TIMEOUT).await {
                Ok(bytes) => without_url_details(&String::from_utf8_lossy(&bytes)),
                Err(_) => format!("the node did not answer {path}\n"),
            };
            files.push((name, text));
        }
    }
    let named = |(name, text): (&str, String)| (format!("starling-doctor/{name}"), text.into_bytes());
    let archive = tar::pack(&Vec::from_iter(files.into_iter().map(named)), unix_now().as_secs())?;
    private_file::create(file)?.write_all(&archive)
}
