//! Where a node gets an MMDB file that is due, by what the other nodes report.
//!
//! | the first row that holds | the node |
//! | --- | --- |
//! | a peer has a fresh copy, or has any and this node has none | copies it |
//! | a peer is downloading, or one of an earlier rank waits to | waits |
//! | the server has refused two nodes of an earlier rank | reports that |
//! | otherwise | downloads |

use serde::{Deserialize, Serialize};
use starling_proto::{NodeId, UnixMs};

use super::downloads::Edition;

/// A server may refuse one node for its address. More attempts would only use up the vendor's limit.
const REFUSALS_MAX: usize = 2;

/// What a node does about one URL.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Activity {
    #[default]
    Idle,
    Waiting,
    Downloading,
    /// The server gave its last download no file, for this reason.
    Refused(String),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    pub activity: Activity,
    pub edition: Option<Edition>,
}

pub(super) struct PeerReport {
    pub node: NodeId,
    pub ranks_earlier: bool,
    pub report: Report,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    CopyFrom(NodeId, Edition),
    Wait,
    Fail(String),
    Download,
}

pub(super) fn next_step(own: Option<Edition>, peers: &[PeerReport], refresh_ms: u64, now: UnixMs) -> Step {
    let copies = peers.iter().filter_map(|peer| Some((peer.node, peer.report.edition?)));
    let useful = copies.filter(|(_, edition)| own.is_none() || edition.is_fresh(refresh_ms, now));
    if let Some((node, edition)) = useful.min_by_key(|(_, edition)| now.abs_diff(edition.downloaded_ms)) {
        return Step::CopyFrom(node, edition);
    }

    let mut refusals = Vec::new();
    for peer in peers {
        match &peer.report.activity {
            Activity::Downloading => return Step::Wait,
            Activity::Waiting if peer.ranks_earlier => return Step::Wait,
            Activity::Refused(why) if peer.ranks_earlier => refusals.push(why.as_str()),
            _ => {}
        }
    }
    if refusals.len() >= REFUSALS_MAX { Step::Fail(refusals[0].to_owned()) } else { Step::Download }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_downloads_only_what_no_peer_has_or_is_about_to_get() {
        let node = NodeId::default();
        let [stale, fresh, ahead] =
            [900, 901, 1_010].map(|downloaded_ms| Edition { downloaded_ms, bytes: 1 });
        let earlier =
            |activity| PeerReport { node, ranks_earlier: true, report: Report { activity, edition: None } };
        let later = |activity| PeerReport { ranks_earlier: false, ..earlier(activity) };
        let holder = |edition| {
            let report = Report { activity: Activity::Idle, edition: Some(edition) };
            PeerReport { node, ranks_earlier: false, report }
        };
        let refused = || Activity::Refused("401".to_owned());
        let cases = [
            (None, vec![], Step::Download),
            (None, vec![holder(stale)], Step::CopyFrom(node, stale)),
            (None, vec![holder(stale), holder(fresh)], Step::CopyFrom(node, fresh)),
            (Some(stale), vec![holder(stale)], Step::Download),
            (Some(stale), vec![earlier(Activity::Waiting), holder(ahead)], Step::CopyFrom(node, ahead)),
            (None, vec![earlier(Activity::Waiting)], Step::Wait),
            (None, vec![later(Activity::Downloading)], Step::Wait),
            (None, vec![earlier(Activity::Idle), later(Activity::Waiting)], Step::Download),
            (None, vec![earlier(refused()), later(refused())], Step::Download),
            (None, vec![earlier(refused()), earlier(refused())], Step::Fail("401".to_owned())),
        ];
        for (row, (own, peers, step)) in cases.into_iter().enumerate() {
            assert_eq!(next_step(own, &peers, 100, 1_000), step, "row {row}");
        }
    }
}
