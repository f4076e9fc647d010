//! Joins two heads of one bucket that were written apart.
//!
//! Single files merge by name. A pushed release is one unit, so that a site never becomes a mixture. Where both heads
//! changed the same unit, the later change is served and the other stays in a release of its own. A write wins over a deletion.

use starling_api::buckets::inventory::Tree;

use super::{
    Bucket, BucketError, File,
    head::{Conflict, Head, Space},
    lineage::Unseen,
    tree::Edits,
};

/// A conflict names at most this many keys.
const NAMED_MAX: usize = 16;

/// Where the other head comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Node,
    /// It still has its values that lose, so they need no release.
    Backup,
}

impl Bucket {
    /// Brings the writes of `theirs` into `ours`, whose commit at `at_ms` has begun.
    #[starling_base::boxed]
    pub(super) async fn merge(
        &self,
        ours: &mut Head,
        theirs: &Head,
        source: Source,
        at_ms: u64,
    ) -> Result<(), BucketError> {
        let unseen = [ours.unseen_by(theirs), theirs.unseen_by(ours)];
        let is_related = ours.history == theirs.history;
        let has_switched = |head: &Head, unseen: &Unseen| match is_related {
            true => unseen.has(head.lineage.switched_ms),
            false => !self.holds_functions() && (head.lineage.switched_ms != 0 || !head.has_whole_lineage()),
        };
        let [our_tree, their_tree] = [&*ours, theirs].map(|head| head.tree(Space::Live));
        match [has_switched(ours, &unseen[0]), has_switched(theirs, &unseen[1])] {
            _ if our_tree == their_tree => {}
            [false, false] => {
                let (won, lost) = self.merge_files([our_tree, their_tree], &unseen, source).await?;
                let (tree, _) = self.edit(our_tree, won).await?;
                ours.set_tree(Space::Live, tree, at_ms);
                if !lost.is_empty() {
                    let keys = lost.keys().take(NAMED_MAX).cloned().collect();
                    let conflict = Conflict { keys, more: lost.len().saturating_sub(NAMED_MAX) };
                    ours.keep_loser(self.edit(tree, lost).await?.0, conflict, at_ms);
                }
            }
            [we, they] => {
                // The site of a mesh does not give way to that of a newcomer.
                let they_win = match is_related {
                    true => (they, theirs.lineage.switched_ms) > (we, ours.lineage.switched_ms),
                    false => ours.current == 0,
                };
                if they_win {
                    let message = theirs.release(theirs.current).map(|release| release.message.clone());
                    ours.add_release(their_tree, message.unwrap_or_default(), at_ms, usize::MAX);
                    ours.lineage.switched_ms = if is_related { theirs.lineage.switched_ms } else { at_ms };
                }
                let loser = if they_win { our_tree } else { their_tree };
                // A push that was repeated at the new home is among the releases already.
                let is_known = !they_win && ours.releases.iter().any(|release| release.tree == loser);
                if loser.root.is_some() && !is_known {
                    ours.keep_loser(loser, Conflict { keys: Vec::new(), more: 1 }, at_ms);
                }
            }
        }
        if source == Source::Node {
            let (won, _) = self.merge_files([ours.staging, theirs.staging], &unseen, source).await?;
            ours.staging = self.edit(ours.staging, won).await?.0;
        }
        ours.absorb(theirs);
        Ok(())
    }

    /// The edits of the first tree that merge the second into it, and the edits that lost a conflict.
    async fn merge_files(
        &self,
        trees: [Tree; 2],
        unseen: &[Unseen; 2],
        source: Source,
    ) -> Result<(Edits, Edits), BucketError> {
        let (mut won, mut lost) = (Edits::new(), Edits::new());
        let is_new = |side: usize, file: &File| unseen[side].has(file.modified_ms);
        for (key, files) in self.differences(trees).await? {
            let only_at = match &files {
                [Some(ours), None] if is_new(0, ours) && source == Source::Node => Some(0),
                [None, Some(theirs)] if is_new(1, theirs) => Some(1),
                _ => None,
            };
            // The other side knew an earlier file of this key and has none now, so it has deleted the key.
            if let Some(side) = only_at
                && self.created_ms(trees[side], &key).await?.is_some_and(|ms| !unseen[side].has(ms))
            {
                lost.insert(key.clone(), None);
            }

            let winner = match files {
                [Some(ours), None] if !is_new(0, &ours) => None,
                [None, Some(theirs)] if is_new(1, &theirs) => Some(theirs),
                [Some(ours), Some(theirs)] if is_new(1, &theirs) => {
                    let is_concurrent = is_new(0, &ours);
                    let we_win = is_concurrent && ours.modified_ms >= theirs.modified_ms;
                    let differs = (ours.content, &ours.headers) != (theirs.content, &theirs.headers);
                    let (winner, loser) = if we_win { (ours, theirs) } else { (theirs, ours) };
                    if is_concurrent && differs && !(we_win && source == Source::Backup) {
                        lost.insert(key.clone(), Some(loser));
                    }
                    Some(winner)
                }
                _ => continue,
            };
            won.insert(key, winner);
        }
        Ok((won, lost))
    }
}
