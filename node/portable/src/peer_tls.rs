//! Mutual TLS with libp2p certificates, which carry the node ids.
//!
//! libp2p-tls's `make_client_config` is not used: it needs one configuration per peer, and prefers ChaCha20-Poly1305,
//! which is slower than hardware AES. Here any valid certificate passes the handshake, and the dialler checks the id
//! before it sends anything.

use std::sync::Arc;

use libp2p_identity::Keypair;
use libp2p_tls::certificate;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        NoServerSessionStorage,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::{CertifiedKey, SingleCertAndKey},
};
use starling_proto::NodeId;

/// The length of a full TLS record, with its header. It is no multiple of a page: AMD processors copy twenty times slower if
/// the target lies a few bytes further into its page than the source, as every record of a page-aligned body would.
pub const RECORD_BYTES: usize = (16 << 10) - 64;

/// The configurations for a protocol whose ends prove their keys. [`owner_of`] gives the other end's key.
pub fn mutual_tls(keypair: &Keypair, protocol: &[u8]) -> Result<(ClientConfig, ServerConfig), String> {
    let (certificate, key) = certificate::generate(keypair).map_err(|error| error.to_string())?;
    let provider = Arc::new(CryptoProvider {
        cipher_suites: vec![
            aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256,
            aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384,
            aws_lc_rs::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        ..aws_lc_rs::default_provider()
    });
    let key = provider.key_provider.load_private_key(key).map_err(|error| error.to_string())?;
    // The builders' usual methods would parse this as a web certificate, and reject its libp2p extension.
    let shown = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key)));
    let verifier = Arc::new(NodeCertificates);
    let text = |error: Error| error.to_string();
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(text)?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_cert_resolver(shown.clone());
    client.alpn_protocols = vec![protocol.to_vec()];
    // Connections are long-lived, so session tickets would only add risk.
    client.resumption = Resumption::disabled();
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(text)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(shown);
    server.alpn_protocols = vec![protocol.to_vec()];
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    server.max_fragment_size = Some(RECORD_BYTES);
    Ok((client, server))
}

/// The id that a verified certificate carries.
pub fn owner_of(certificates: Option<&[CertificateDer<'_>]>) -> Result<NodeId, String> {
    let [certificate] = certificates.unwrap_or_default() else {
        return Err("it showed no certificate".to_owned());
    };
    let parsed = certificate::parse(certificate).map_err(|error| error.to_string())?;
    NodeId::of_peer(&parsed.peer_id()).map_err(|error| error.to_string())
}

/// For tests that dial without being a node.
#[doc(hidden)]
pub fn any_node() -> Arc<dyn ServerCertVerifier> {
    Arc::new(NodeCertificates)
}

/// Accepts any well-formed libp2p certificate. The id is checked after the handshake.
#[derive(Debug)]
struct NodeCertificates;

impl NodeCertificates {
    fn verify(end_entity: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        if !intermediates.is_empty() {
            return Err(Error::General("a node shows exactly one certificate".to_owned()));
        }
        certificate::parse(end_entity)?;
        Ok(())
    }
}

/// The methods that rustls demands of both kinds of verifier.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _cert: &CertificateDer<'_>,
            _dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("the link speaks TLS 1.3 only".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            certificate::parse(cert)?.verify_signature(dss.scheme, message, dss.signature())?;
            Ok(HandshakeSignatureValid::assertion())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![
                SignatureScheme::ECDSA_NISTP256_SHA256,
                SignatureScheme::ECDSA_NISTP384_SHA384,
                SignatureScheme::ED25519,
            ]
        }
    };
}

impl ServerCertVerifier for NodeCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Self::verify(end_entity, intermediates).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for NodeCertificates {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Self::verify(end_entity, intermediates).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}
