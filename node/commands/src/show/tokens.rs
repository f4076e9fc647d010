//! Formats tokens and people.

use serde_json::Value;
use starling_api::tokens::{TokenChange, TokenStatus};

use super::{
    read,
    table::{Left, table},
};
use crate::items;

/// One row for each token.
pub(crate) fn tokens(answer: Value) -> String {
    let row = |(token, listed): (TokenStatus, &Value)| {
        [
            token.name,
            token.scopes.join(","),
            token.services.map_or_else(|| "(all)".to_owned(), |services| services.join(",")),
            if token.can_sign { "yes" } else { "no" }.to_owned(),
            token.created_at.unwrap_or_else(|| "(in the file)".to_owned()),
            match token.expires_at {
                Some(time) if token.expired => format!("{time} (expired)"),
                time => time.unwrap_or_else(|| "never".to_owned()),
            },
            issuer(listed),
        ]
    };
    read(&answer["tokens"], |tokens: Vec<TokenStatus>| {
        table(
            ["NAME", "SCOPES", "SERVICES", "CAN SIGN", "CREATED", "EXPIRES", "ISSUED BY"].map(Left),
            tokens.into_iter().zip(items(&answer["tokens"])).map(row),
        )
    })
}

/// A new token stands alone, so that a script can capture it.
pub(crate) fn token_change(change: TokenChange) -> String {
    change.token.unwrap_or_else(|| format!("{} is revoked: {}", change.name, change.id))
}

/// The sessions, the people, and what removed people have left behind.
pub(crate) fn team(answer: Value) -> String {
    let mut lines = vec![sessions(&answer).trim_end().to_owned()];
    if items(&answer["people"]).len() > 0 {
        lines.push(format!("\n{}\n", people(items(&answer["people"])).trim_end()));
    }
    lines.extend(removal(&answer));
    lines.join("\n")
}

pub(crate) fn person(person: Value) -> String {
    let tables = [people([&person].into_iter()), sessions(&person)];
    let mut lines = Vec::from_iter(tables.iter().map(|table| format!("{}\n", table.trim_end())));
    for passkey in items(&person["passkeys"]) {
        let [id, label, host] = ["id", "label", "host"].map(|key| cell(&passkey[key]));
        lines.push(format!("passkey {id}: {label}, for {host}"));
    }
    lines.extend(items(&person["issued"]).map(|item| format!("issued: {}", issued(item))));
    lines.join("\n")
}

/// A line for each thing that a removed person has or may have issued.
pub(crate) fn removal(answer: &Value) -> Vec<String> {
    let mut lines = Vec::from_iter(items(&answer["ended"]).map(|item| format!("ended: {}", issued(item))));
    for item in items(&answer["left_behind"]) {
        lines.push(format!(
            "still works: {}, from {}; remove it, or use `starling team keep`",
            issued(item),
            issuer(item)
        ));
    }
    lines.extend(
        items(&answer["unattributed"])
            .map(|item| format!("still works, and names no person: {}", issued(item))),
    );
    lines
}

fn issued(item: &Value) -> String {
    let [kind, name, machines] = ["kind", "name", "machines"].map(|key| cell(&item[key]));
    if machines.is_empty() { format!("{kind} {name}") } else { format!("{kind} {name} ({machines})") }
}

fn issuer(item: &Value) -> String {
    let parts = ["issued_by", "issued_with"].into_iter().filter_map(|key| item[key].as_str());
    Vec::from_iter(parts).join(" with ")
}

fn people<'a>(all: impl Iterator<Item = &'a Value>) -> String {
    let row = |person: &Value| {
        let [name, role, services] = ["name", "role", "services"].map(|key| cell(&person[key]));
        let method = match items(&person["passkeys"]).len() {
            _ if person["uses_sso"] == true => "single sign-on",
            0 => "link",
            _ => "passkey",
        };
        [name, role, services, method.to_owned(), person["expires_at"].as_str().unwrap_or("never").to_owned()]
    };
    table(["PERSON", "ROLE", "SERVICES", "SIGNS IN BY", "ACCESS ENDS"].map(Left), all.map(row))
}

/// A row for each session and invitation.
fn sessions(answer: &Value) -> String {
    let row = |one: &Value| {
        ["name", "session", "role", "services", "state", "expires_at"].map(|key| cell(&one[key]))
    };
    let rows = items(&answer["sessions"]).map(row);
    table(["NAME", "SESSION", "ROLE", "SERVICES", "STATE", "EXPIRES"].map(Left), rows)
}

pub(crate) fn caller(answer: Value) -> String {
    let Some(name) = answer["name"].as_str() else { return "this node asks for no token".to_owned() };
    let until = answer["expires_at"].as_str().map(|time| format!(" until {time}")).unwrap_or_default();
    format!("signed in as {name}{until}: {} for {}", cell(&answer["scopes"]), cell(&answer["services"]))
}

/// A value without JSON's punctuation. An absent list stands for all services.
pub(crate) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "all services".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(cell)).join(","),
        other => other.to_string(),
    }
}
