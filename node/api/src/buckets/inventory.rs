//! A whole bucket in a backup, and as much of its index as lists its keys.

use std::io;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::codec;
use crate::buckets::{block::BlockId, error::BucketError, file::File};

/// All that the kept releases of a bucket consist of.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Inventory {
    /// An opaque text that names the releases.
    pub head: String,
    pub blocks: Vec<BlockId>,
}

impl Inventory {
    /// The keys of the release that was served, from the blocks that `read` returns.
    pub fn keys(&self, read: impl Fn(BlockId) -> io::Result<Vec<u8>>) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        let Some(root) = served_tree(&self.head).map_err(io::Error::other)?.root else { return Ok(keys) };
        for child in codec::decode::<Vec<Child>>(&read(root)?).map_err(io::Error::other)? {
            let leaf: Vec<Entry> = codec::decode(&read(child.id)?).map_err(io::Error::other)?;
            keys.extend(leaf.into_iter().map(|(key, _)| key));
        }
        Ok(keys)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tree {
    /// An empty tree has none.
    pub root: Option<BlockId>,
    pub files: u64,
    pub bytes: u64,
}

/// A leaf, as the root lists it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Child {
    pub last_key: String,
    pub id: BlockId,
    pub files: u64,
    pub bytes: u64,
}

pub type Entry = (String, File);

/// The version of a bucket's head.
pub const HEAD_FORMAT: u32 = 1;

/// Reads of a head only the tree of its current release.
fn served_tree(head: &str) -> Result<Tree, BucketError> {
    #[derive(Deserialize)]
    struct Head {
        format: u32,
        current: u64,
        releases: Vec<Release>,
    }

    #[derive(Deserialize)]
    struct Release {
        number: u64,
        tree: Tree,
    }

    let head = serde_json::from_str(head).ok().filter(|head: &Head| head.format == HEAD_FORMAT);
    let Head { current, releases, .. } = head.ok_or_else(codec::too_new)?;
    Ok(releases
        .iter()
        .find(|release| release.number == current)
        .map(|release| release.tree)
        .unwrap_or_default())
}
