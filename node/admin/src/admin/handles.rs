//! What the rest of the node implements for the API.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use futures_util::future::BoxFuture;
use starling_api::{
    certificates::{CertificateStatus, PendingCertificate},
    routes::{DrainBody, DrainStatus},
    warm::WarmResult,
};
use starling_base::records::EditError;
use starling_inputs::urls::TargetUrl;
use starling_proto::{
    Key, NodeId,
    purge::{Catalog, EntryId},
};
use starling_telemetry::recent::{Found, Search};

use super::{ApiError, ControlError, Examination, ExaminationRequest};

/// Reads a part of the node as it is now.
pub type Getter<T> = Arc<dyn Fn() -> T + Send + Sync>;

/// Finds the key of a URL's object.
pub type KeyOf = Arc<dyn Fn(&TargetUrl) -> Option<Key> + Send + Sync>;

/// Runs this node's checks. The error is a message for the operator.
pub type Examine =
    Arc<dyn Fn(ExaminationRequest) -> BoxFuture<'static, Result<Examination, String>> + Send + Sync>;

/// Searches this node's recent requests. The error is a message for the operator.
pub type SearchRequests = Arc<dyn Fn(Search) -> Operation<Found, String> + Send + Sync>;

/// An operation has no effect until it is polled.
pub type Operation<T, E = ControlError> = BoxFuture<'static, Result<T, E>>;

/// The operations on a node other than purges.
pub trait Control: Send + Sync {
    /// Commits a validated definition in TOML, if the service is still as in `basis`. `None` deletes the service.
    fn replace_service(
        &self,
        basis: Arc<Catalog>,
        name: String,
        definition: Option<String>,
    ) -> Operation<EntryId, EditError>;
    fn warm(&self, urls: Vec<TargetUrl>) -> Operation<Vec<WarmResult>>;
    fn set_draining(&self, draining: bool, body: DrainBody) -> Operation<DrainStatus>;
    /// Returns notes on the changes that need a restart.
    fn reload(&self) -> Operation<Vec<String>>;
}

/// The node's certificate store.
pub trait Certificates: Send + Sync {
    fn list(&self) -> Vec<CertificateStatus>;

    /// The hosts whose first certificate is still to come.
    fn pending(&self) -> Vec<PendingCertificate> {
        Vec::new()
    }

    /// Uploads a chain with its key to all nodes, or deletes the upload if `pem` is `None`. Returns the nodes that it
    /// could not reach, each with the reason.
    fn set(&self, name: String, pem: Option<String>) -> BoxFuture<'static, Result<Vec<String>, ApiError>>;

    /// Exchanges certificates with other nodes. Returns whether one of them now has all of this node's, if it needs to.
    fn hand_over(&self) -> BoxFuture<'_, bool>;

    /// All stored records with their keys, for a backup.
    fn export(&self) -> BTreeMap<String, String>;

    /// Gives the records of a backup to all nodes. Returns how many were newer than the present ones.
    fn import(&self, records: BTreeMap<String, String>) -> BoxFuture<'_, Result<usize, ApiError>>;
}

/// What DNS records can point at.
pub trait DnsTargets {
    /// Whether visitors reach a node at this address.
    fn has(&self, address: &IpAddr) -> bool;
    /// The records that lead a host to the nodes, as lines of a zone file.
    fn for_host(&self, host: &str) -> Vec<String>;
}

/// The cluster of a node whose mesh has tickets.
#[derive(Clone, Copy)]
pub struct Cluster {
    /// The public key.
    pub id: NodeId,
    /// Whether this node holds the secret key.
    pub is_signer: bool,
}
