//! Invites, with which machines join the mesh. They are catalog records, so any node can create and revoke them.
//!
//! | kind | key | value | written by |
//! | --- | --- | --- | --- |
//! | `invite` | its id | [`Invite`] in JSON | any node |
//! | `invite-use` | the same id | [`Uses`] in JSON | the node that admits a machine |
//! | `signer` | a node's id | empty | that node, while it holds the cluster key |
//!
//! Uses are a record of their own, so that a concurrent use cannot overwrite a revocation. An invite with a limited number of
//! uses names one signer, and only that node counts them.

#[cfg(test)]
mod tests;
mod token;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_base::{
    access_log::timestamp,
    records::{CommitError, Records},
};
use starling_proto::{
    NodeId, UnixMs,
    members::View,
    purge::{Catalog, EntryId},
};

pub use self::token::{InviteToken, TokenError};

const INVITE: &str = "invite";
const USE: &str = "invite-use";
const SIGNER: &str = "signer";
/// These records belong to one cluster.
pub(crate) const KINDS: [&str; 3] = [INVITE, USE, SIGNER];

/// The most machines that a limited invite admits. An unlimited one remembers this many.
pub const USES_MAX: usize = 100;
const INVITES_MAX: usize = 200;
/// An invite that has ended stays this long, so that a refusal can give its reason.
const KEEP_MS: u64 = 7 * 86_400_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invite {
    /// The BLAKE3 hash of the secret, in hexadecimal.
    hash: String,
    pub expires_ms: UnixMs,
    pub limit: Option<Limit>,
    /// A revocation sets `expires_ms` to its time.
    pub is_revoked: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    pub uses: usize,
    /// The id of the node that counts them.
    pub signer: String,
}

/// The latest machines that an invite has admitted, as pairs of node id and name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Uses {
    pub nodes: Vec<(String, String)>,
}

#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    #[error("this mesh did not issue the token, or has forgotten it a week after its end")]
    Unknown,
    #[error("the token expired at {}", timestamp(*.0))]
    Expired(UnixMs),
    #[error("the token was revoked at {}", timestamp(*.0))]
    Revoked(UnixMs),
    #[error("the token has been used by {0}")]
    Used(String),
    #[error("only the node {0} takes this token")]
    Elsewhere(String),
    #[error("the mesh cannot record the use of the token: {0}")]
    Commit(#[from] CommitError),
}

#[derive(Clone)]
pub struct Invites(pub Records);

impl Invites {
    /// Returns the new invite's id, its secret and its log entry.
    pub async fn create(
        &self,
        limit: Option<Limit>,
        expires_ms: UnixMs,
        now: UnixMs,
    ) -> Result<(String, [u8; 16], EntryId), CommitError> {
        self.prune(now).await?;
        let (secret, hash) = loop {
            let secret: [u8; 16] = rand::random();
            let hash = hash_of(&secret);
            if self.get(id_of(&hash)).is_none() {
                break (secret, hash);
            }
        };
        let id = id_of(&hash).to_owned();
        let entry = self.set(INVITE, &id, &Invite { hash, expires_ms, limit, is_revoked: false }).await?;
        Ok((id, secret, entry))
    }

    /// Returns `None` if there is no such invite.
    pub async fn revoke(&self, id: &str, now: UnixMs) -> Result<Option<EntryId>, CommitError> {
        let Some(invite) = self.get(id) else { return Ok(None) };
        let revoked = Invite { expires_ms: invite.expires_ms.min(now), is_revoked: true, ..invite };
        self.set(INVITE, id, &revoked).await.map(Some)
    }

    /// Records that `signer` admits a machine, and returns the invite's id. A machine that lost the answer may ask again. The
    /// signer must not call this concurrently.
    pub async fn redeem(
        &self,
        secret: &[u8; 16],
        (node, name): (NodeId, &str),
        signer: NodeId,
        now: UnixMs,
    ) -> Result<String, InviteError> {
        let (hash, node) = (hash_of(secret), node.to_string());
        let (id, invite) = (id_of(&hash), self.check(secret, now)?);
        let mut uses = self.uses(id);
        uses.nodes.retain(|(other, _)| *other != node);
        if let Some(limit) = invite.limit {
            if limit.signer != signer.to_string() {
                return Err(InviteError::Elsewhere(limit.signer));
            }
            if uses.nodes.len() >= limit.uses {
                return Err(InviteError::Used(uses.names().join(", ")));
            }
        }
        uses.nodes.drain(..uses.nodes.len().saturating_sub(USES_MAX - 1));
        uses.nodes.push((node, name.to_owned()));
        self.set(USE, id, &uses).await?;
        // The commit has brought this node up to date with a log, which may hold a revocation.
        self.check(secret, now).map(|_| id.to_owned())
    }

    /// Returns the invite of a secret, unless it has ended.
    pub fn check(&self, secret: &[u8; 16], now: UnixMs) -> Result<Invite, InviteError> {
        let hash = hash_of(secret);
        match self.get(id_of(&hash)).filter(|invite| invite.hash == hash) {
            None => Err(InviteError::Unknown),
            Some(invite) if invite.is_revoked => Err(InviteError::Revoked(invite.expires_ms)),
            Some(invite) if invite.expires_ms <= now => Err(InviteError::Expired(invite.expires_ms)),
            Some(invite) => Ok(invite),
        }
    }

    pub fn list(&self) -> Vec<(String, Invite)> {
        let catalog = self.0.catalog();
        let keys = catalog.records(INVITE).map(|record| &record.key);
        keys.filter_map(|id| Some((id.clone(), read(&catalog, INVITE, id)?))).collect()
    }

    pub fn uses(&self, id: &str) -> Uses {
        read(&self.0.catalog(), USE, id).unwrap_or_default()
    }

    /// The other live nodes that hold the cluster key, the nearest first.
    pub fn signers(&self, view: &View) -> Vec<NodeId> {
        view.nearest(|claim| claim.node != view.me && self.is_signer(claim.node))
    }

    /// Records whether a node holds the cluster key, unless the catalog says so already.
    pub async fn set_signer(&self, node: NodeId, is_signer: bool) -> Result<(), CommitError> {
        if self.is_signer(node) != is_signer {
            self.0.set(SIGNER, &node.to_string(), is_signer.then(String::new), None).await?;
        }
        Ok(())
    }

    fn is_signer(&self, node: NodeId) -> bool {
        self.0.catalog().record(SIGNER, &node.to_string()).is_some_and(|record| record.value.is_some())
    }

    /// Deletes the invites that ended long ago, and makes room for one more.
    async fn prune(&self, now: UnixMs) -> Result<(), CommitError> {
        let mut invites = self.list();
        invites.sort_by_key(|(_, invite)| invite.expires_ms);
        let mut count = invites.len();
        for (id, invite) in invites {
            let is_old = invite.expires_ms.saturating_add(KEEP_MS) <= now;
            if !is_old && count < INVITES_MAX {
                break;
            }
            if invite.expires_ms > now {
                let message = format!("the mesh has {INVITES_MAX} invites that have not expired: revoke one");
                return Err(CommitError::Refused(message));
            }
            for kind in [USE, INVITE] {
                self.0.set(kind, &id, None, None).await?;
            }
            count -= 1;
        }
        Ok(())
    }

    fn get(&self, id: &str) -> Option<Invite> {
        read(&self.0.catalog(), INVITE, id)
    }

    async fn set(&self, kind: &str, id: &str, value: &impl Serialize) -> Result<EntryId, CommitError> {
        self.0.set(kind, id, Some(serde_json::to_string(value).expect("it has no map")), None).await
    }
}

impl Uses {
    pub fn names(self) -> Vec<String> {
        self.nodes.into_iter().map(|(_, name)| name).collect()
    }
}

fn read<T: DeserializeOwned>(catalog: &Catalog, kind: &str, id: &str) -> Option<T> {
    serde_json::from_str(catalog.record(kind, id)?.value.as_deref()?).ok()
}

fn hash_of(secret: &[u8; 16]) -> String {
    blake3::hash(secret).to_hex().to_string()
}

fn id_of(hash: &str) -> &str {
    &hash[..8]
}
