//! Formats tokens.

use serde_json::Value;
use starling_admin::admin::{TokenChange, TokenStatus};

use super::{
    read,
    table::{Left, table},
};
use crate::items;

/// One row for each token.
pub(crate) fn tokens(answer: Value) -> String {
    let row = |token: TokenStatus| {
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
        ]
    };
    read(&answer["tokens"], |tokens: Vec<TokenStatus>| {
        table(
            ["NAME", "SCOPES", "SERVICES", "CAN SIGN", "CREATED", "EXPIRES"].map(Left),
            tokens.into_iter().map(row),
        )
    })
}

/// A new token stands alone, so that a script can capture it.
pub(crate) fn token_change(change: TokenChange) -> String {
    change.token.unwrap_or_else(|| format!("{} is revoked: {}", change.name, change.id))
}

/// A row for each session and invitation.
pub(crate) fn team(answer: Value) -> String {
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
