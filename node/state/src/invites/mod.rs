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
pub use starling_api::invites::SHARE_KEY;
use starling_base::{
    access_log::timestamp,
    records::{CommitError, Records},
    tokens::people::Issuer,
};
use starling_proto::{
    NodeId, UnixMs,
    members::View,
    purge::{Catalog, EntryId, kinds},
};

pub use self::token::{InviteToken, TokenError};

const INVITE: &str = kinds::INVITE.name;
const USE: &str = kinds::INVITE_USE.name;
const SIGNER: &str = kinds::SIGNER.name;

/// Precedes the hash of an invite for pure caches. An earlier release thus refuses its token, instead of admitting a durable node.
const CACHE_MARK: &str = "cache:";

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
    #[doc(hidden)]
    pub async fn create_for(
        &self,
        is_for_caches: bool,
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
        let hash = if is_for_caches { format!("{CACHE_MARK}{hash}") } else { hash };
        let entry = self
            .0
            .set(INVITE, &id, Some(json(&Invite { hash, expires_ms, limit, is_revoked: false })), None)
            .await?;
        Ok((id, secret, entry))
    }

    /// Returns `None` if there is no such invite.
    pub async fn revoke(&self, id: &str, now: UnixMs) -> Result<Option<EntryId>, CommitError> {
        if self.get(id).is_none() {
            return Ok(None);
        }
        let revoked = |invite: Invite| {
            json(&Invite { expires_ms: invite.expires_ms.min(now), is_revoked: true, ..invite })
        };
        self.0.edit(INVITE, id, |catalog| Ok(read(catalog, INVITE, id).map(revoked))).await.map(Some)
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
        let invite = self.check(secret, now)?;
        let hash = hash_of(secret);
        let id = id_of(&hash);
        let node = node.to_string();
        let count = |catalog: &Catalog| {
            let mut uses: Uses = read(catalog, USE, id).unwrap_or_default();
            uses.nodes.retain(|(other, _)| *other != node);
            if let Some(limit) = &invite.limit {
                if limit.signer != signer.to_string() {
                    return Err(InviteError::Elsewhere(limit.signer.clone()));
                }
                if uses.nodes.len() >= limit.uses {
                    return Err(InviteError::Used(uses.names().join(", ")));
                }
            }
            uses.nodes.drain(..uses.nodes.len().saturating_sub(USES_MAX - 1));
            uses.nodes.push((node.clone(), name.to_owned()));
            Ok(Some(json(&uses)))
        };
        self.0.edit(USE, id, count).await?;
        // The commit has brought this node up to date with a log, which may hold a revocation.
        self.check(secret, now).map(|_| id.to_owned())
    }

    /// Returns the invite of a secret, unless it has ended.
    pub fn check(&self, secret: &[u8; 16], now: UnixMs) -> Result<Invite, InviteError> {
        let hash = hash_of(secret);
        match self.get(id_of(&hash)).filter(|invite| invite.hash() == hash) {
            None => Err(InviteError::Unknown),
            Some(invite) if invite.is_revoked => Err(InviteError::Revoked(invite.expires_ms)),
            Some(invite) if invite.expires_ms <= now => Err(InviteError::Expired(invite.expires_ms)),
            Some(invite) => Ok(invite),
        }
    }

    /// Shows on a connection between these keys that the caller has the secret, without revealing it.
    pub fn proof(secret: &[u8; 16], keys: [NodeId; 2]) -> [u8; 32] {
        proof_of(&hash_of(secret), keys).into()
    }

    /// Whether this is the [proof](Self::proof) of an invite that has not ended.
    pub fn is_proved(&self, proof: [u8; 32], keys: [NodeId; 2], now: UnixMs) -> bool {
        self.list().iter().any(|(_, invite)| {
            !invite.is_revoked && invite.expires_ms > now && proof_of(invite.hash(), keys) == proof
        })
    }

    pub fn list(&self) -> Vec<(String, Invite)> {
        let catalog = self.0.catalog();
        let keys = catalog.records(INVITE).map(|record| &record.key);
        keys.filter_map(|id| Some((id.clone(), in_effect(&catalog, id)?))).collect()
    }

    pub fn uses(&self, id: &str) -> Uses {
        read(&self.0.catalog(), USE, id).unwrap_or_default()
    }

    /// The other live nodes that hold the cluster key, the nearest first.
    pub fn signers(&self, view: &View) -> Vec<NodeId> {
        view.nearest(|claim| claim.node != view.me && self.is_signer(claim.node))
    }

    /// The nodes that have held the cluster key, and whether each still did when it last ran.
    pub fn known_signers(&self) -> Vec<(NodeId, bool)> {
        let catalog = self.0.catalog();
        catalog
            .records(SIGNER)
            .filter_map(|record| Some((record.key.parse().ok()?, record.value.is_some())))
            .collect()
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
        in_effect(&self.0.catalog(), id)
    }
}

impl Invite {
    /// Whether it admits every machine as a pure cache.
    pub fn is_for_caches(&self) -> bool {
        self.hash.starts_with(CACHE_MARK)
    }

    fn hash(&self) -> &str {
        self.hash.trim_start_matches(CACHE_MARK)
    }
}

impl Uses {
    pub fn names(self) -> Vec<String> {
        self.nodes.into_iter().map(|(_, name)| name).collect()
    }
}

/// An invite counts as revoked from its start once its issuer is no administrator, also if it was made across a partition.
fn in_effect(catalog: &Catalog, id: &str) -> Option<Invite> {
    let invite: Invite = read(catalog, INVITE, id)?;
    if invite.is_revoked || Issuer::may_invite(catalog, &Issuer::key(INVITE, id, "")) {
        return Some(invite);
    }
    Some(Invite { expires_ms: catalog.version(INVITE, id)?.ms, is_revoked: true, ..invite })
}

fn read<T: DeserializeOwned>(catalog: &Catalog, kind: &str, id: &str) -> Option<T> {
    serde_json::from_str(catalog.record(kind, id)?.value.as_deref()?).ok()
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("it has no map")
}

fn hash_of(secret: &[u8; 16]) -> String {
    blake3::hash(secret).to_hex().to_string()
}

fn proof_of(hash: &str, [member, caller]: [NodeId; 2]) -> blake3::Hash {
    blake3::derive_key(
        "starling invite proof v1",
        &[hash.as_bytes(), member.as_bytes(), caller.as_bytes()].concat(),
    )
    .into()
}

fn id_of(hash: &str) -> &str {
    &hash[..8]
}
