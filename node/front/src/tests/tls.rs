//! TLS: certificates by name, their reload, and hosts they are not for.

use std::{fs, path::Path, sync::Arc};

use rcgen::{CertificateParams, KeyPair};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName};
use starling_base::secret::ClusterSecret;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Running, limits, run_with};
use crate::{
    BindError, Front, Managed, Settings,
    settings::CertificateSettings,
    tls::{TlsError, certificates::CertificateError},
};

/// Writes a new certificate for `names` to `directory` and gives its settings and itself.
pub(super) fn certificate(
    directory: &Path,
    file: &str,
    names: &[&str],
) -> (CertificateSettings, CertificateDer<'static>) {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
    let settings = CertificateSettings {
        cert_file: directory.join(format!("{file}.crt")),
        key_file: directory.join(format!("{file}.key")),
    };
    fs::write(&settings.cert_file, certificate.pem()).unwrap();
    fs::write(&settings.key_file, key.serialize_pem()).unwrap();
    (settings, certificate.der().clone())
}

pub(super) fn settings(certificates: Vec<CertificateSettings>) -> Settings {
    let https = vec![([127, 0, 0, 1], 0).into()];
    Settings { http: Vec::new(), https, certificates, limits: limits(), ..Settings::default() }
}

/// Connects, asking for `name`; `Err` when the certificate shown is not one of `trusted`.
pub(super) async fn connect(
    front: &Running,
    name: &str,
    trusted: &[&CertificateDer<'static>],
    alpn: &[u8],
) -> Result<TlsStream<TcpStream>, std::io::Error> {
    let config = client(trusted, alpn);
    let name = ServerName::try_from(name.to_owned()).unwrap();
    TlsConnector::from(Arc::new(config)).connect(name, front.connect().await).await
}

pub(super) fn client(trusted: &[&CertificateDer<'static>], alpn: &[u8]) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add((*certificate).clone()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![alpn.to_vec()];
    config
}

pub(super) async fn get(mut stream: TlsStream<TcpStream>, host: &str) -> String {
    let request = format!("GET /x HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn a_client_is_shown_the_certificate_of_the_name_it_asks_for() {
    let directory = TempDir::new().unwrap();
    let (first, first_der) = certificate(directory.path(), "first", &["a.example"]);
    let (second, second_der) = certificate(directory.path(), "second", &["b.example", "*.b.example"]);
    let (front, _) = run_with(settings(vec![first, second])).await;
    for (name, der) in [("a.example", &first_der), ("b.example", &second_der), ("x.b.example", &second_der)] {
        let stream = connect(&front, name, &[der], b"http/1.1").await.unwrap();
        let answer = get(stream, name).await;
        assert!(answer.contains(&format!("GET {name} /x\n")), "{answer:?}");
    }
    assert!(connect(&front, "x.y.b.example", &[&second_der], b"http/1.1").await.is_err());
}

#[tokio::test]
async fn a_host_that_the_certificate_is_not_for_is_misdirected() {
    let directory = TempDir::new().unwrap();
    let (first, first_der) = certificate(directory.path(), "first", &["a.example", "c.example"]);
    let (second, _) = certificate(directory.path(), "second", &["b.example"]);
    let (front, _) = run_with(settings(vec![first, second])).await;
    for (host, status) in [("c.example", 200), ("a.example:443", 200), ("b.example", 421), ("d.example", 421)]
    {
        let stream = connect(&front, "a.example", &[&first_der], b"http/1.1").await.unwrap();
        let answer = get(stream, host).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{host} was answered {answer:?}");
    }
}

#[tokio::test]
async fn http2_is_spoken_when_it_is_agreed_on() {
    let directory = TempDir::new().unwrap();
    let (first, der) = certificate(directory.path(), "first", &["a.example"]);
    let (front, _) = run_with(settings(vec![first])).await;
    let stream = connect(&front, "a.example", &[&der], b"h2").await.unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::task::spawn(connection);
    let mut client: h2::client::SendRequest<bytes::Bytes> = client.ready().await.unwrap();
    for (uri, status) in
        [("https://a.example/", 200), ("https://b.example/", 421), ("http://a.example/", 400)]
    {
        let request = http::Request::builder().uri(uri).body(()).unwrap();
        let (response, _) = client.send_request(request, true).unwrap();
        assert_eq!(response.await.unwrap().status().as_u16(), status, "{uri}");
    }
}

#[tokio::test]
async fn certificates_are_replaced_whole_or_not_at_all() {
    let directory = TempDir::new().unwrap();
    let (first, old) = certificate(directory.path(), "first", &["a.example"]);
    let (front, certificates) = run_with(settings(vec![first.clone()])).await;
    connect(&front, "a.example", &[&old], b"http/1.1").await.unwrap();

    let (_, new) = certificate(directory.path(), "first", &["a.example"]);
    let change = certificates.read(None).unwrap();
    connect(&front, "a.example", &[&old], b"http/1.1").await.expect("what was read is not in use yet");
    change();
    connect(&front, "a.example", &[&new], b"http/1.1").await.unwrap();
    assert!(connect(&front, "a.example", &[&old], b"http/1.1").await.is_err());

    let (other, _) = certificate(directory.path(), "other", &["a.example"]);
    fs::copy(&other.key_file, &first.key_file).unwrap();
    let error = certificates.read(None).err().unwrap();
    assert!(matches!(error, CertificateError::Key { .. }), "{error}");
    assert!(error.to_string().contains("first.key"), "{error}");
    // An empty list keeps the current certificates, and does not read the old files.
    certificates.read(Some(Vec::new())).unwrap()();
    connect(&front, "a.example", &[&new], b"http/1.1").await.unwrap();
}

#[tokio::test]
async fn a_certificate_that_cannot_be_used_is_named() {
    let directory = TempDir::new().unwrap();
    let (good, _) = certificate(directory.path(), "good", &["a.example"]);
    let missing = CertificateSettings { cert_file: directory.path().join("none.crt"), ..good.clone() };
    fs::write(directory.path().join("empty.crt"), "").unwrap();
    let empty = CertificateSettings { cert_file: directory.path().join("empty.crt"), ..good.clone() };
    for (settings_of, named) in
        [(vec![good.clone(), missing], "none.crt"), (vec![empty], "empty.crt"), (vec![], "HTTPS")]
    {
        let error = Front::bind(settings(settings_of)).err().unwrap();
        assert!(matches!(error, BindError::Tls(TlsError::Certificate(_))));
        assert!(error.to_string().contains(named), "{error}");
    }
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let error = Front::bind(Settings { http: vec![address], ..Settings::default() }).err().unwrap();
    assert!(error.to_string().contains(&address.to_string()), "{error}");
}

#[tokio::test]
async fn a_name_without_its_certificate_is_refused_until_that_is_there() {
    let directory = TempDir::new().unwrap();
    let (file, of_file) = certificate(directory.path(), "file", &["a.example"]);
    let (other, of_other) = certificate(directory.path(), "other", &["b.example"]);
    let pem = |settings: &CertificateSettings| {
        [&settings.key_file, &settings.cert_file].map(|file| fs::read_to_string(file).unwrap()).concat()
    };
    let managed = Arc::new(Managed::default());
    let (front, certificates) = run_with(Settings { managed: managed.clone(), ..settings(Vec::new()) }).await;
    managed.expect(&["b.example".to_owned()].into());
    for name in ["b.example", "c.example"] {
        assert!(
            connect(&front, name, &[&of_other], b"http/1.1").await.is_err(),
            "{name}: there is none at all"
        );
    }
    assert_eq!(managed.refused(), 2);
    let path = directory.path().join("other.pem");
    let error = managed.show("b.example", &path, &pem(&file)).unwrap_err().to_string();
    assert!(error.contains("not for b.example"), "{error}");
    managed.show("b.example", &path, &pem(&other)).unwrap();
    connect(&front, "b.example", &[&of_other], b"http/1.1").await.unwrap();
    assert_eq!(certificates.validity()[0].file, path);

    // Certificates from files take precedence, and can be added and removed.
    certificates.read(Some(vec![file])).unwrap()();
    connect(&front, "a.example", &[&of_file], b"http/1.1").await.unwrap();
    connect(&front, "b.example", &[&of_other], b"http/1.1").await.unwrap();
    managed.expect(&["b.example".to_owned(), "d.example".to_owned()].into());
    assert!(connect(&front, "d.example", &[&of_file], b"http/1.1").await.is_err());
    certificates.read(Some(Vec::new())).unwrap()();
    assert!(connect(&front, "a.example", &[&of_file], b"http/1.1").await.is_err());
}

#[tokio::test]
async fn an_authority_that_asks_is_shown_its_answer_and_nobody_else_is() {
    let managed = Arc::new(Managed::default());
    let (front, _) = run_with(Settings { managed: managed.clone(), ..settings(Vec::new()) }).await;
    managed.expect(&["a.example".to_owned()].into());
    managed.set_answer("a.example", Some(&[7; 32])).unwrap();
    // Clients reject the challenge extension, so the error reveals which certificate was presented.
    let shown = async |alpn: &[u8]| connect(&front, "a.example", &[], alpn).await.unwrap_err().to_string();
    assert!(
        shown(b"acme-tls/1").await.contains("UnsupportedCriticalExtension"),
        "{}",
        shown(b"acme-tls/1").await
    );
    assert!(shown(b"http/1.1").await.contains("AccessDenied"), "{}", shown(b"http/1.1").await);
    managed.set_answer("a.example", None).unwrap();
    assert!(shown(b"acme-tls/1").await.contains("AccessDenied"));
}

#[tokio::test]
async fn a_client_resumes_at_any_node_with_the_same_secret() {
    let directory = TempDir::new().unwrap();
    let (pair, der) = certificate(directory.path(), "one", &["a.example"]);
    let file = directory.path().join("cluster.secret");
    starling_base::identity::write_secret(&file, &"s".repeat(32)).unwrap();
    let secret = ClusterSecret::read(&file).unwrap();
    let start = |secret| run_with(Settings { secret, ..settings(vec![pair.clone()]) });
    let [(one, _), (two, _), (stranger, _)] =
        [start(Some(secret.clone())).await, start(Some(secret)).await, start(None).await];
    let config = Arc::new(client(&[&der], b"http/1.1"));
    let mut kinds = Vec::new();
    for front in [&one, &two, &stranger] {
        let name = ServerName::try_from("a.example").unwrap();
        let stream = TlsConnector::from(config.clone()).connect(name, front.connect().await).await.unwrap();
        kinds.push(stream.get_ref().1.handshake_kind().unwrap());
        // Session tickets arrive with the response.
        get(stream, "a.example").await;
    }
    assert_eq!(kinds, [HandshakeKind::Full, HandshakeKind::Resumed, HandshakeKind::Full]);
}

#[tokio::test]
async fn unfinished_handshakes_keep_no_other_client_waiting() {
    let directory = TempDir::new().unwrap();
    let (pair, der) = certificate(directory.path(), "a", &["a.example"]);
    let mut settings = settings(vec![pair]);
    settings.limits.handshake_timeout = std::time::Duration::from_secs(120);
    let (front, _) = run_with(settings).await;
    let (config, mut hello) = (Arc::new(client(&[&der], b"http/1.1")), Vec::new());
    let mut session = rustls::ClientConnection::new(config, "a.example".try_into().unwrap()).unwrap();
    session.write_tls(&mut hello).unwrap();
    let mut unfinished = Vec::new();
    for _ in 0..600 {
        let mut stream = front.connect().await;
        stream.write_all(&hello).await.unwrap();
        stream.read_u8().await.unwrap();
        unfinished.push(stream);
    }
    connect(&front, "a.example", &[&der], b"http/1.1").await.unwrap();
    assert_eq!(front.counters.timeout_handshake.get(), 0, "a client waited for another's timeout");
}

/// The response fits into the first batch, so the connection is not measured, and counts as slow.
#[tokio::test]
async fn the_first_response_over_http2_comes_in_short_records() {
    const REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
        \0\0\x1d\x01\x05\0\0\0\x01\x82\x87\x04\x0e/at-hand/15000\x01\x09a.example";
    let directory = TempDir::new().unwrap();
    let (files, der) = certificate(directory.path(), "a", &["a.example"]);
    let (front, _) = run_with(settings(vec![files])).await;
    let mut stream = connect(&front, "a.example", &[&der], b"h2").await.unwrap();
    stream.write_all(REQUEST).await.unwrap();
    stream.flush().await.unwrap();

    let (mut socket, _) = stream.into_inner();
    let mut received = 0;
    while received < 15_000 {
        let mut header = [0; 5];
        socket.read_exact(&mut header).await.unwrap();
        let length = usize::from(u16::from_be_bytes([header[3], header[4]]));
        assert!(length < 4_200, "a record of {length} bytes");
        received += socket.read_exact(&mut vec![0; length]).await.unwrap();
    }
}
