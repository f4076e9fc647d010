//! The rows for the invites of machines, and the sessions of people.

use http::Method;
use starling_base::tokens::Scope::{Admin, Read};

use super::row::{
    Access::{Global, PerService, Public},
    COMMIT_ERRORS, Route, route,
};
use crate::admin::{invites, team};

pub(super) fn invites() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/invites", Global(&[Admin]), invites::list)
            .named("listInvites", "List the invites, without their tokens")
            .status(200, "The invites. One that has ended stays for a week, unless its room is needed."),
        route(Method::POST, "/v1/invites", Global(&[Admin]), invites::create)
            .named("createInvite", "Create a token with which machines join the mesh")
            .status(201, "The invite, with its token.")
            .status(409, "No live node holds the cluster key.")
            .status(422, "A field is invalid, or the mesh has too many invites.")
            .statuses(COMMIT_ERRORS),
        route(Method::DELETE, "/v1/invites/{id}", Global(&[Admin]), invites::revoke)
            .named("revokeInvite", "Revoke an invite")
            .note("Machines that have joined stay. The call can be repeated.")
            .status(200, "The revocation is committed.")
            .status(404, "There is no such invite.")
            .statuses(COMMIT_ERRORS),
    ]
}

pub(super) fn team() -> Vec<Route> {
    let invites: fn(Route) -> Route = |route| {
        let route = route.status(201, "The link, which works once.");
        route.status(409, "The person has 16 sessions and invitations.").statuses(COMMIT_ERRORS)
    };
    vec![
        route(Method::GET, "/v1/team", Global(&[Admin]), team::list)
            .named("listTeam", "List the sessions and invitations of all people")
            .status(200, "They are sorted by name."),
        route(Method::POST, "/v1/team", Global(&[Admin]), team::invite)
            .named("invitePerson", "Create a link that gives a person a session")
            .with(invites),
        route(Method::DELETE, "/v1/team/{name}", Global(&[Admin]), team::revoke)
            .named("revokePerson", "End the sessions and invitations of a person on all nodes")
            .status(200, "The revocation is committed.")
            .status(404, "There is no such person or session.")
            .statuses(COMMIT_ERRORS),
        route(Method::POST, "/v1/session", Public, team::accept)
            .named("signIn", "Exchange an invitation for a session")
            .status(201, "The session, with its token.")
            .status(401, "The invitation is wrong, used, revoked or expired.")
            .status(429, "Too many attempts from this address have failed.")
            .statuses(COMMIT_ERRORS),
        route(Method::GET, "/v1/session", PerService(&[Read]), team::show)
            .named("getSession", "Get the name and the rights of the caller")
            .status(200, "The caller."),
        route(Method::DELETE, "/v1/session", PerService(&[Read]), team::sign_out)
            .named("signOut", "End the caller's session on all nodes")
            .audited()
            .status(200, "The revocation is committed.")
            .status(404, "The caller has no session.")
            .statuses(COMMIT_ERRORS),
        route(Method::POST, "/v1/session/links", PerService(&[Read]), team::link_device)
            .named("linkDevice", "Create a link for another browser or the command line of the caller")
            .note("Its session has the same rights and the same end.")
            .audited()
            .status(404, "The caller has no session.")
            .with(invites),
    ]
}
