//! Begins the session of a person who has proved who they are.

use http::HeaderMap;
use starling_base::{
    clock::unix_ms,
    records::Retries,
    tokens::{
        people::Person,
        sessions::{self, Grant},
    },
};
use starling_proto::purge::kinds::TOKEN;

use super::ceremony::refusal;
use crate::admin::{Answer, Api, team::Caller};

/// If all numbers are taken, the session that would end first gives way, since its browser may be long gone.
#[starling_base::boxed]
pub async fn begin(
    api: &Api,
    headers: &HeaderMap,
    name: &str,
    person: &Person,
    lifetime_ms: u64,
) -> Answer<Caller> {
    let grant = Grant::for_person(person, unix_ms() + lifetime_ms);
    let mut retries = Retries::start();
    let (token, id) = loop {
        let basis = api.state.records.catalog();
        let end_ms = |key: &String| Grant::of(&basis, key).filter(|grant| !grant.has_ended())?.end_ms();
        let key = sessions::keys(name, None).min_by_key(end_ms).expect("a person can have sessions");
        let (token, value) = grant.mint(&key);
        match api.state.records.compare_and_set(&basis, TOKEN.name, &key, Some(value)).await {
            Ok(id) => break (token, id),
            Err(error) => retries.after(error).await?,
        }
    };
    api.applied(id).await;
    Caller::signed_in(api, headers, token)
        .ok_or_else(|| refusal("your access has changed meanwhile: try again"))
}
