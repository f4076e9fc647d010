//! The names of the tokens that stand for a person who has signed in.

/// A session is the token `PERSON~NUMBER`. The name of no other token has this character.
pub const SESSION_SEPARATOR: char = '~';

/// The person, if the token of this name is a session.
pub fn person_of(name: &str) -> Option<&str> {
    name.split_once(SESSION_SEPARATOR).map(|(person, _)| person)
}
