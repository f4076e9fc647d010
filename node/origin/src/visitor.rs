//! TLS for a node that checks another as a visitor. A bad certificate is reported, and does not end the connection.

use std::{io, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, Error,
    client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name},
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::tls::{PROVIDER, SYSTEM_ROOTS, Verifier};

/// Why a browser would refuse a certificate.
#[derive(Clone, Copy, Debug)]
pub enum CertificateFault {
    OtherName,
    OutOfDate,
    Untrusted,
}

#[starling_base::boxed]
pub async fn handshake(
    host: &str,
    stream: TcpStream,
) -> io::Result<(TlsStream<TcpStream>, Option<CertificateFault>)> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    let mut config = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::of_key_only()))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    let stream = TlsConnector::from(Arc::new(config)).connect(name.clone(), stream).await?;
    let fault = verify(stream.get_ref().1.peer_certificates().unwrap_or_default(), &name).err();
    Ok((stream, fault))
}

/// The hosts for which a visitor would accept any of these certificates, in lower case.
pub fn certified_names(certificates: &[CertificateDer<'_>]) -> Vec<String> {
    let mut names = Vec::new();
    for parsed in certificates.iter().filter_map(|der| webpki::EndEntityCert::try_from(der).ok()) {
        names.extend(parsed.valid_dns_names().map(str::to_ascii_lowercase));
    }
    names
}

fn verify(chain: &[CertificateDer<'_>], name: &ServerName<'_>) -> Result<(), CertificateFault> {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let (leaf, rest) = chain.split_first().ok_or(CertificateFault::Untrusted)?;
    let leaf = ParsedCertificate::try_from(leaf).map_err(|_| CertificateFault::Untrusted)?;
    verify_server_name(&leaf, name).map_err(|_| CertificateFault::OtherName)?;
    let algorithms = PROVIDER.signature_verification_algorithms.all;
    let verified =
        verify_server_cert_signed_by_trust_anchor(&leaf, &SYSTEM_ROOTS, rest, UnixTime::now(), algorithms);
    verified.map_err(|error| match error {
        Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. },
        ) => CertificateFault::OutOfDate,
        _ => CertificateFault::Untrusted,
    })
}
