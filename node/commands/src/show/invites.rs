//! Formats invites.

use starling_api::invites::{InviteList, InviteStatus};

use super::table::{Left, table};

/// What a new invite allows, and how to use it.
pub(crate) fn invite(invite: InviteStatus) -> String {
    let machines = match invite.uses {
        Some(1) => "one machine".to_owned(),
        Some(uses) => format!("{uses} machines"),
        None => "any number of machines".to_owned(),
    };
    let kind = if invite.cache { " (pure caches only)" } else { "" };
    let end = invite.expires_at.unwrap_or_else(|| "it is revoked".to_owned());
    format!(
        "The invite {} admits {machines}{kind} until {end}. On a new machine, run:\n  sudo starling join TOKEN --region REGION --pop POP",
        invite.id
    )
}

pub(crate) fn invites(InviteList { invites }: InviteList) -> String {
    let row = |invite: InviteStatus| {
        let admits = if invite.cache { "caches" } else { "any" };
        let uses = invite.uses.map_or_else(|| "any".to_owned(), |uses| uses.to_string());
        let end = invite.expires_at.unwrap_or_else(|| "never".to_owned());
        [invite.id, invite.state, uses, admits.to_owned(), end, invite.used_by.join(",")]
    };

    table(["ID", "STATE", "USES", "ADMITS", "EXPIRES", "USED BY"].map(Left), invites.into_iter().map(row))
}
