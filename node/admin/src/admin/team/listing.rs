//! `GET /v1/team`, and what the API shows of a person.

use axum::Json;
use schemars::JsonSchema;
use serde::Serialize;
use starling_base::{
    access_log::timestamp,
    tokens::{
        people::Person,
        sessions::{self, Grant},
    },
};
use starling_proto::purge::{Catalog, kinds::PASSKEY_USE};

use crate::admin::{
    Api,
    auth::role::Role,
    people::{
        issued::{self, Issued},
        passkeys::{self, Passkey},
        records,
    },
};

#[derive(Serialize, JsonSchema)]
pub struct Team {
    people: Vec<PersonStatus>,
    /// The sessions and invitations of all people.
    sessions: Vec<TeamSession>,
    /// What removed people have issued, and still works.
    left_behind: Vec<Issued>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Person")]
pub struct PersonStatus {
    name: String,
    role: Role,
    /// All if absent.
    services: Option<Vec<String>>,
    /// The end of the person's access (RFC 3339).
    expires_at: Option<String>,
    /// Whether the person signs in by single sign-on, which then sets the role.
    uses_sso: bool,
    passkeys: Vec<PasskeyStatus>,
    sessions: Vec<TeamSession>,
    issued: Vec<Issued>,
}

#[derive(Clone, Serialize, JsonSchema)]
struct TeamSession {
    name: String,
    session: u32,
    role: Role,
    /// All if absent.
    services: Option<Vec<String>>,
    #[schemars(extend("enum" = ["invited", "active", "expired"]))]
    state: &'static str,
    /// The end of the invitation or session (RFC 3339).
    expires_at: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Passkey")]
struct PasskeyStatus {
    id: String,
    label: String,
    /// It works only for the dashboard at this name.
    host: String,
    /// The last sign-in (RFC 3339).
    used_at: Option<String>,
}

pub async fn list(api: Api) -> Json<Team> {
    let catalog = api.state.records.catalog();
    let mut issued = issued::all(&api);
    let status = |(name, person)| PersonStatus::new(&catalog, name, person, &issued);
    let people = Vec::from_iter(records::all(&catalog).map(status));
    let sessions = people.iter().flat_map(|person| person.sessions.clone()).collect();
    issued.retain(|one| one.is_left_behind);
    Json(Team { people, sessions, left_behind: issued })
}

impl PersonStatus {
    /// `issued` is what all people have issued.
    pub fn new(catalog: &Catalog, name: &str, person: Person, issued: &[Issued]) -> Self {
        let role = Role::of(&person.scopes);
        let session = |(key, session): (String, u32)| {
            let grant = Grant::of(catalog, &key)?;
            let open_state = grant.accept_by_ms.map_or("active", |_| "invited");
            Some(TeamSession {
                name: name.to_owned(),
                session,
                role: Role::of(&grant.scopes).min(role),
                state: if grant.has_ended() || person.has_expired() { "expired" } else { open_state },
                expires_at: grant.end_ms().map(timestamp),
                services: grant.services,
            })
        };
        let passkey = |Passkey { label, credential, .. }| {
            let id = passkeys::id_of(&credential.id);
            let used_at =
                catalog.version(PASSKEY_USE.name, &passkeys::key(name, &id)).map(|at| timestamp(at.ms));
            PasskeyStatus { id, label, host: credential.host, used_at }
        };
        let is_own = |one: &&Issued| !one.is_left_behind && one.issued_by.as_deref() == Some(name);
        Self {
            name: name.to_owned(),
            role,
            expires_at: person.expires_ms.map(timestamp),
            uses_sso: records::uses_sso(catalog, &person),
            passkeys: passkeys::of(catalog, name).into_iter().map(passkey).collect(),
            sessions: sessions::keys(name, None).zip(1..).filter_map(session).collect(),
            issued: issued.iter().filter(is_own).cloned().collect(),
            services: person.services,
        }
    }
}
