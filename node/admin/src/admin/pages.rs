//! Pages of the lists of nodes.

use schemars::JsonSchema;
use serde::Deserialize;
use starling_proto::{
    NodeId,
    members::{Member, View},
    ticket::Claim,
    traffic::PopName,
};

use super::{Answer, ApiError};

const LIMIT_MAX: usize = 1_000;

#[derive(Deserialize, JsonSchema)]
pub(super) struct NodesQuery {
    /// Only the nodes of this PoP, as `region/pop`.
    pop: Option<String>,
    /// The most nodes on a page. Without it, all are listed.
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    limit: Option<usize>,
    /// The `next` of the previous page.
    after: Option<String>,
}

pub(super) struct Page<'a> {
    pub nodes: Vec<(&'a NodeId, &'a Member)>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
}

impl NodesQuery {
    /// The page of the listed members, ordered by the rank of their PoP, and then by region, PoP, name and id. A page goes on
    /// after a place in that order, so a node that comes or goes meanwhile moves no other.
    pub fn page<'a>(
        &self,
        view: &'a View,
        is_listed: impl Fn(&NodeId, &Member) -> bool,
        rank: impl Fn(&str, &str) -> u8,
    ) -> Answer<Page<'a>> {
        if self.limit.is_some_and(|limit| !(1..=LIMIT_MAX).contains(&limit)) {
            return Err(ApiError::field("limit", format!("a page has 1 to {LIMIT_MAX} nodes")));
        }
        if self.pop.as_ref().is_some_and(|pop| !pop.contains('/')) {
            return Err(ApiError::field("pop", "write it as `region/pop`, such as `eu/lon`"));
        }
        let place_after = |text| {
            let [region, pop, name, id] = Vec::from_iter(str::split(text, '/')).try_into().ok()?;
            Some((rank(region, pop), region, pop, name, id.parse::<NodeId>().ok()?))
        };
        let after = self.after.as_deref().map(|text| {
            place_after(text).ok_or_else(|| ApiError::field("after", "give the `next` of the previous page"))
        });
        let after = after.transpose()?;
        let place = |member: &'a Member| {
            let Claim { region, pop, name, node, .. } = &member.profile.ticket.claim;
            (rank(region, pop), region.as_str(), pop.as_str(), name.as_str(), *node)
        };

        let is_wanted = |name: &PopName| self.pop.as_ref().is_none_or(|pop| *pop == name.to_string());
        let ids = view.members.pops().filter(|pop| is_wanted(&pop.name)).flat_map(|pop| &pop.all);
        let mut nodes = Vec::from_iter(ids.map(|id| (id, &view.members[id])));
        nodes.retain(|(id, member)| is_listed(id, member) && after.is_none_or(|after| place(member) > after));
        nodes.sort_by_cached_key(|(_, member)| place(member));

        let limit = self.limit.filter(|limit| *limit < nodes.len());
        let next = limit.map(|limit| {
            nodes.truncate(limit);
            let (_, region, pop, name, id) = place(nodes[limit - 1].1);
            format!("{region}/{pop}/{name}/{id}")
        });
        Ok(Page { nodes, next })
    }
}
