//! Formats certificates.

use serde_json::Value;

use super::read;
use crate::admin::{CertificateSet, CertificateSource, CertificateStatus};

pub(in crate::cli) fn certificates(answer: &Value) -> String {
    read(&answer["certificates"], |certificates: Vec<CertificateStatus>| match certificates.is_empty() {
        true => "the node has no certificates".to_owned(),
        false => certificates.iter().map(line).collect::<Vec<_>>().join("\n"),
    })
}

/// The result of a change.
pub(in crate::cli) fn certificate_set(answer: &Value) -> String {
    read(answer, |set: CertificateSet| match set.missed.is_empty() {
        true => format!("{}: all nodes know", set.name),
        false => {
            format!("{}: these nodes will catch up later:\n  {}", set.name, set.missed.join("\n  "))
        }
    })
}

fn line(certificate: &CertificateStatus) -> String {
    let source = match (certificate.source, &certificate.name) {
        (CertificateSource::File, _) => "file".to_owned(),
        (CertificateSource::Ordered, _) => "ordered".to_owned(),
        (CertificateSource::Uploaded, name) => format!("uploaded as {}", name.as_deref().unwrap_or("?")),
    };
    let (hosts, day) =
        (certificate.hosts.join(", "), certificate.ends_at.split('T').next().unwrap_or_default());
    let problem = certificate.problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
    format!("{hosts} ({source}): until {day}{problem}")
}
