//! Formats certificates.

use starling_api::certificates::{
    CertificateList, CertificateSet, CertificateSource, CertificateStatus, PendingCertificate, PendingState,
};
use starling_portable::text::printable;

pub(crate) fn certificates(CertificateList { certificates, pending }: CertificateList) -> String {
    let lines: Vec<_> =
        certificates.iter().map(line).chain(pending.iter().map(pending_certificate)).collect();
    if lines.is_empty() { "the node has no certificates".to_owned() } else { lines.join("\n") }
}

/// The result of a change.
pub(crate) fn certificate_set(set: CertificateSet) -> String {
    if set.missed.is_empty() {
        format!("{}: all nodes know", set.name)
    } else {
        format!("{}: these nodes will catch up later:\n  {}", set.name, set.missed.join("\n  "))
    }
}

/// The steps that move a live host to the nodes, each with its label.
pub(super) fn moving_steps(pending: &PendingCertificate) -> Vec<(&'static str, &str)> {
    let mut steps = vec![(
        "first",
        "leave its visitors where they are, and upload its certificate with `starling certificates set`",
    )];
    if pending.challenge_records.is_empty() {
        steps.push((
            "or",
            "let the nodes prove the name by DNS: `starling dns enable ZONE`, with a zone that it is not in",
        ));
    }
    steps.extend(pending.challenge_records.iter().map(|record| ("or add", record.as_str())));
    let moving = pending.records.iter().filter(|record| !pending.challenge_records.contains(record));
    steps.extend(moving.map(|record| ("later", record.as_str())));
    steps
}

pub(crate) fn pending_certificate(pending: &PendingCertificate) -> String {
    let PendingCertificate { host, state, cause, records, .. } = pending;
    let cause = printable(cause.as_deref().unwrap_or_default());
    match state {
        PendingState::Ordering => format!("{host}: being ordered"),
        PendingState::WaitingForDns if pending.certificate_first => {
            let steps = moving_steps(pending).into_iter().map(|(label, step)| format!("{label:>8}  {step}"));
            format!("{host}: waiting for DNS: {cause}\n{}", Vec::from_iter(steps).join("\n"))
        }
        PendingState::WaitingForDns if records.is_empty() => format!("{host}: waiting for DNS: {cause}"),
        PendingState::WaitingForDns => {
            format!("{host}: waiting for DNS: {cause}; add:\n  {}", records.join("\n  "))
        }
        _ => format!("{host}: not issued: {cause}"),
    }
}

fn line(certificate: &CertificateStatus) -> String {
    let source = match (certificate.source, &certificate.name) {
        (CertificateSource::File, _) => "file".to_owned(),
        (CertificateSource::Ordered, _) => "ordered".to_owned(),
        (CertificateSource::Uploaded, name) => format!("uploaded as {}", name.as_deref().unwrap_or("?")),
    };
    let hosts = certificate.hosts.join(", ");
    let day = certificate.ends_at.split('T').next().unwrap_or_default();
    let problem = certificate.problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
    format!("{hosts} ({source}): until {day}{problem}")
}
