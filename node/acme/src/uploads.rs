//! Certificates uploaded at run time. They are replicated and stored like ordered ones.

use std::{collections::BTreeMap, path::Path};

use super::{Acme, Exchange, records};

/// More are refused: each is in the memory of all nodes.
const UPLOADS_MAX: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The certificate cannot be served.
    #[error("{0}")]
    Unusable(String),
    /// The certificate to delete does not exist.
    #[error("no certificate was uploaded as {0:?}")]
    Unknown(String),
    /// The certificate cannot be replicated.
    #[error(
        "set mesh.secret_file at all nodes first: certificates go from node to node sealed with this secret; `starling cluster init` makes one"
    )]
    NoSecret,
    #[error("there are {UPLOADS_MAX} certificates already; delete one")]
    Full,
}

/// Accepts certificate uploads for the whole mesh.
#[derive(Clone)]
pub struct Uploads {
    acme: Acme,
    exchange: Option<Exchange>,
    is_alone: bool,
}

impl Uploads {
    /// `is_alone`: there are no other nodes.
    pub fn new(acme: Acme, exchange: Option<Exchange>, is_alone: bool) -> Self {
        Self { acme, exchange, is_alone }
    }

    /// Exchanges records with peers. Returns false if this node has some, and none of its peers answers.
    pub async fn hand_over(&self) -> bool {
        let Some(exchange) = &self.exchange else { return true };
        let is_alone = exchange.peers.alive().is_empty() && exchange.peers.away().is_empty();
        is_alone || self.acme.compare(exchange).await || self.acme.0.state.lock().records.is_empty()
    }

    pub fn export(&self) -> BTreeMap<String, String> {
        let state = self.acme.0.state.lock();
        state.records.iter().map(|(name, kept)| (name.clone(), kept.record.to_string())).collect()
    }

    /// Installs the records of a backup on all nodes, unless later ones exist. Returns how many it installed.
    pub async fn import(&self, saved: BTreeMap<String, String>) -> Result<usize, UploadError> {
        if self.exchange.is_none() && !self.is_alone && !saved.is_empty() {
            return Err(UploadError::NoSecret);
        }
        let mut installed = 0;
        for (name, text) in saved {
            let record = match records::Record::parse(&text) {
                Some(record) if records::is_name(&name) => record,
                _ => return Err(UploadError::Unusable(format!("{name:?} is not a certificate"))),
            };
            if self.acme.take_in(&name, record).await {
                installed += 1;
                if let Some(exchange) = &self.exchange {
                    self.acme.hand_out(exchange, &name).await;
                }
            }
        }
        Ok(installed)
    }

    /// Installs the chain and key in `pem` on all nodes, or deletes the upload if `None`. Returns the unreachable
    /// nodes, which catch up later.
    pub async fn set(&self, name: &str, pem: Option<String>) -> Result<Vec<String>, UploadError> {
        if self.exchange.is_none() && !self.is_alone {
            return Err(UploadError::NoSecret);
        }
        if !records::is_label(name) {
            let why = format!("{name:?} is no name: it takes up to 64 of a-z, 0-9, `-`, `_` and `.`");
            return Err(UploadError::Unusable(why));
        }
        if pem.as_ref().is_some_and(|pem| pem.trim().is_empty()) {
            return Err(UploadError::Unusable("what was sent is empty".to_owned()));
        }
        let record_name = format!("{}{name}", records::UPLOADED);
        let uploaded = self.acme.uploaded();
        match &pem {
            None if !uploaded.contains(&record_name) => return Err(UploadError::Unknown(name.to_owned())),
            Some(_) if uploaded.len() >= UPLOADS_MAX && !uploaded.contains(&record_name) => {
                return Err(UploadError::Full);
            }
            _ => {}
        }
        if let Some(exchange) = &self.exchange {
            // Sync first, so that this record supersedes recent uploads to other nodes.
            self.acme.compare(exchange).await;
        }
        let record = self.acme.next_record(&record_name, records::UPLOAD.to_owned(), pem.unwrap_or_default());
        if !record.secret.is_empty() {
            if !record.fits() {
                return Err(UploadError::Unusable("it is longer than a chain and its key can be".to_owned()));
            }
            let checked = self.acme.0.front.check(Path::new("what was sent"), &record.secret);
            checked.map_err(|error| UploadError::Unusable(error.to_string()))?;
        }
        let is_deleted = record.secret.is_empty();
        self.acme.take_in(&record_name, record).await;
        tracing::info!(name, is_deleted, "a certificate was set for all nodes");
        Ok(match &self.exchange {
            Some(exchange) => self.acme.hand_out(exchange, &record_name).await,
            None => Vec::new(),
        })
    }
}
