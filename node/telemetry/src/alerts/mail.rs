//! `[mail]`: the SMTP server that takes alerts.

use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use http::Uri;
use lettre::{
    Address, AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        authentication::Credentials,
        client::{Certificate, Tls, TlsParameters},
    },
};
use starling_base::pem;
use starling_proto::settings::Section;
use tokio::sync::Semaphore;

const RECIPIENTS_MAX: usize = 10;
/// Providers refuse more connections of one account.
const CONNECTIONS_MAX: usize = 3;
const SUBJECT_CHARS_MAX: usize = 120;

starling_proto::settings! {
    /// With this section, [alerts](alerts.md#by-mail) can go by mail.
    #[derive(Clone, Debug)]
    pub struct MailSettings {
        server: Option<MailServer> = flatten().convert(ServerKeys::build),
        /// These addresses get all alerts of the mesh. There are at most 10.
        to: Vec<String> = text().try_map(|text| mail_address(&text).map(|_| text)).list(),
    }
    then Self::check;

    /// The written form of a [`MailServer`].
    #[derive(Clone)]
    struct ServerKeys {
        /// The server is `"smtp://HOST:587"`, or `"smtps://HOST:465"` if it speaks TLS from the start.
        url: Option<String> = text().optional().shown("required"),
        /// Mails come from this address, as in `"Starling <cdn@example.org>"`.
        from: Option<String> = text().optional().shown("required"),
        /// The node logs in with this name.
        username: Option<String> = text().optional(),
        /// The node logs in with this password.
        password: Option<String> = text().secret().optional(),
        /// The node demands STARTTLS of an `smtp://` server. By default it does so unless the server is on
        /// loopback.
        starttls: Option<bool> = boolean().optional().shown("except on loopback"),
        /// The node trusts these PEM certificates in addition to those of the system.
        ca_file: Option<PathBuf> = file().optional(),
    }
}

/// A server, and the address that sends through it.
#[derive(Clone)]
pub struct MailServer {
    /// Its host and port.
    name: String,
    from: Mailbox,
    transport: AsyncSmtpTransport<Tokio1Executor>,
    connections: Arc<Semaphore>,
}

impl MailSettings {
    fn check(&mut self, section: &Section<'_>) {
        section.at_most("to", RECIPIENTS_MAX);
    }
}

impl ServerKeys {
    fn build(self, section: &Section<'_>) -> Option<MailServer> {
        section.ensure(
            self.url.is_some() || !section.is_in_file(),
            "url",
            "missing: set the server, as in \"smtp://mail.example.org:587\"",
        );
        let url = section.ok("url", server_url(&self.url?).map_err(str::to_owned))?;
        let from = self.from.and_then(|from| from.parse::<Mailbox>().ok());
        let from =
            section.ok("from", from.ok_or_else(|| "set the sender, as in \"cdn@example.org\"".to_owned()))?;

        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let parameters = || section.ok("ca_file", tls_parameters(host, self.ca_file.as_deref()));
        let (tls, usual_port) = match url.scheme_str() {
            Some("smtps") => (Tls::Wrapper(parameters()?), 465),
            _ if self.starttls.unwrap_or(!is_loopback) => (Tls::Required(parameters()?), 587),
            _ => (Tls::None, 25),
        };
        let is_exposed = matches!(tls, Tls::None) && !is_loopback && self.password.is_some();
        section.ensure(!is_exposed, "password", "without TLS, others could read it: leave `starttls` on");
        section.ensure(
            self.username.is_some() == self.password.is_some(),
            "password",
            "`username` and `password` belong together",
        );

        let port = url.port_u16().unwrap_or(usual_port);
        let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(port).tls(tls);
        if let Some((username, password)) = self.username.zip(self.password) {
            transport = transport.credentials(Credentials::new(username, password));
        }
        Some(MailServer {
            name: format!("{}:{port}", url.host().unwrap_or_default()),
            from,
            transport: transport.build(),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        })
    }
}

impl MailServer {
    /// Sends plain text. Its first line is the subject. The caller bounds the time.
    pub(super) async fn send(&self, to: &str, text: &str) -> Result<(), String> {
        let first_line = text.lines().next().unwrap_or_default().replace(char::is_control, " ");
        let mut subject = String::from_iter(first_line.chars().take(SUBJECT_CHARS_MAX));
        if let more @ 1.. = text.lines().count().saturating_sub(1) {
            subject += &format!(" (and {more} more)");
        }
        let id = format!("<{:032x}@{}>", rand::random::<u128>(), self.from.email.domain());
        let message = Message::builder()
            .from(self.from.clone())
            .to(mail_address(to)?.into())
            .subject(subject)
            .message_id(Some(id))
            .header(ContentType::TEXT_PLAIN)
            .body(format!("{text}\n"))
            .map_err(|error| error.to_string())?;

        let _connection = self.connections.acquire().await;
        let sent = self.transport.send(message).await;
        sent.map(drop).map_err(|error| format!("the mail server {} has failed: {error}", self.name))
    }
}

/// It leaves out the password.
impl fmt::Debug for MailServer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.name)
    }
}

fn mail_address(text: &str) -> Result<Address, String> {
    text.parse().map_err(|_| format!("{text:?} is no mail address"))
}

/// No message repeats the URL, which may hold a secret.
fn server_url(text: &str) -> Result<Uri, &'static str> {
    let is_smtp = |url: &Uri| {
        matches!(url.scheme_str(), Some("smtp" | "smtps")) && url.path() == "/" && url.query().is_none()
    };
    let url = text
        .trim()
        .parse()
        .ok()
        .filter(is_smtp)
        .ok_or("this is a URL such as \"smtp://mail.example.org:587\"")?;
    let authority = url.authority().map_or("", |authority| authority.as_str());
    if authority.contains('@') {
        return Err("credentials go into `username` and `password`");
    }
    if url.port().is_none() && url.host() != Some(authority) {
        return Err("the port is a number up to 65535");
    }
    Ok(url)
}

fn tls_parameters(host: &str, ca_file: Option<&Path>) -> Result<TlsParameters, String> {
    let mut parameters = TlsParameters::builder(host.to_owned());
    if let Some(file) = ca_file {
        for authority in pem::certificates(file).map_err(|error| format!("{} {error}", file.display()))? {
            parameters = parameters.add_root_certificate(
                Certificate::from_der(authority.to_vec()).map_err(|error| error.to_string())?,
            );
        }
    }
    parameters.build_rustls().map_err(|error| error.to_string())
}
