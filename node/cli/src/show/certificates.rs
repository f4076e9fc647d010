//! Formats certificates.

use starling_admin::admin::{
    CertificateList, CertificateSet, CertificateSource, CertificateStatus, PendingCertificate, PendingState,
};
use starling_base::text::printable;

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

pub(crate) fn pending_certificate(
    PendingCertificate { host, state, cause, records, .. }: &PendingCertificate,
) -> String {
    let cause = printable(cause.as_deref().unwrap_or_default());
    match state {
        PendingState::Ordering => format!("{host}: being ordered"),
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
