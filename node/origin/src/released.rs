//! Released types that have a successor. The node does not use them.

use std::{path::PathBuf, time::Duration};

use starling_proto::settings::{Section, released::optional};

use crate::{HealthSettings, LocationPair, OriginSettings, Pool, PoolError, Sni};

/// This suffix of a released `region` stands for `plus_is_space = false`.
const LITERAL_PLUS: char = '+';

starling_proto::released_settings! {
    /// The origins of a service or route, and the connections to them.
    ///
    /// `follow_redirects` also has the entries of `origin.replace_location`, which differ from hosts by their space.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct PoolSettings for crate::PoolSettings, marks follow_redirects {
        origins: Vec<OriginSettings>,
        connect_timeout: Duration,
        head_timeout: Duration,
        body_idle_timeout: Duration,
        keep_alive: Duration,
        connection_age_max: Duration,
        warm_connections: Option<usize>,
        concurrency_max: usize,
        queue_max: usize,
        queue_timeout: Duration,
        retry_percent: u32,
        breaker_failures: u32,
        breaker_open: Duration,
        ca_file: Option<PathBuf>,
        client_cert_file: Option<PathBuf>,
        client_key_file: Option<PathBuf>,
        tls_verify: bool,
        host_header: Option<String>,
        sni: Sni,
        head_bytes_max: usize,
        follow_redirects: Vec<String>,
        s3: Option<S3Credentials> = optional,
        health: Option<HealthSettings>,
    }
    then fold_locations, unfold_locations;

    /// The credentials for a private S3 bucket.
    #[derive(Clone, PartialEq, Eq)]
    pub struct S3Credentials for crate::S3Credentials, marks region {
        access_key_id: String,
        secret_access_key: String,
        region: String,
    }
    then fold_plus, unfold_plus;
}

fn fold_locations(settings: &mut crate::PoolSettings) {
    for LocationPair { from, to } in settings.replace_location.drain(..) {
        settings.follow_redirects.push(format!("{from} {to}"));
    }
}

fn unfold_locations(settings: &mut crate::PoolSettings) {
    let pairs = settings.follow_redirects.extract_if(.., |entry| entry.contains(' '));
    settings.replace_location = pairs.filter_map(|pair| LocationPair::parse(&pair).ok()).collect();
}

fn fold_plus(s3: &mut crate::S3Credentials) {
    if !s3.plus_is_space {
        s3.region.push(LITERAL_PLUS);
        s3.plus_is_space = true;
    }
}

fn unfold_plus(s3: &mut crate::S3Credentials) {
    s3.plus_is_space = !s3.region.ends_with(LITERAL_PLUS);
    s3.region = s3.region.trim_end_matches(LITERAL_PLUS).to_owned();
}

impl PoolSettings {
    /// Whether a service or route has any of these keys.
    pub fn is_set(section: &Section<'_>) -> bool {
        crate::PoolSettings::is_set(section)
    }

    pub fn require_origins(&self, section: &Section<'_>) {
        crate::PoolSettings::from(self.clone()).require_origins(section);
    }
}

impl std::fmt::Debug for S3Credentials {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        crate::S3Credentials::from(self.clone()).fmt(out)
    }
}

impl Pool {
    /// Creates the pool without connecting.
    pub fn new(settings: PoolSettings) -> Result<Pool, PoolError> {
        Self::build(settings.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_settings_carry_the_keys_that_they_lack() {
        let settings = crate::PoolSettings {
            follow_redirects: vec!["storage.example".to_owned()],
            replace_location: vec![LocationPair::parse("http://app.internal/ /app/").unwrap()],
            s3: Some(crate::S3Credentials { plus_is_space: false, ..Default::default() }),
            ..Default::default()
        };

        let released = PoolSettings::from(settings.clone());

        assert_eq!(released.follow_redirects, ["storage.example", "http://app.internal/ /app/"]);
        assert_eq!(released.s3.as_ref().unwrap().region, "us-east-1+");
        assert_eq!(crate::PoolSettings::from(released), settings);
    }
}
