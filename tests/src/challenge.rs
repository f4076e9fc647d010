//! What a browser does with the page of a challenge.

use aws_lc_rs::digest::{SHA256, digest};

use crate::Response;

/// Does the work of the challenge's script, and returns the cookie.
pub fn solve(challenge: &Response) -> String {
    let is_solved = |pass: &String| {
        digest(&SHA256, &pass.as_bytes()["starling_pass=".len()..]).as_ref().starts_with(&[0, 0])
    };
    let token = token_of(challenge);
    (0..).map(|number| format!("{token}.{number}")).find(is_solved).expect("some number fits")
}

/// The cookie that the challenge sets, as `NAME=VALUE`.
pub fn token_of(challenge: &Response) -> &str {
    challenge.header("set-cookie").and_then(|cookie| cookie.split(';').next()).expect("it sets a cookie")
}
