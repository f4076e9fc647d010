//! Finds the HTTP proxy that the user or the system has chosen, and tunnels through it (RFC 9110 section 9.3.6).

use std::{env, io, net::IpAddr, str::FromStr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::percent_decode_str;
use starling_proto::{Authority, traffic::Prefix};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use url::Url;

use crate::dial::attempts::connect_tcp;

const HEAD_BYTES_MAX: usize = 16 << 10;
/// The error does not repeat the URL, which may hold a password.
const FORM: &str = "a proxy is given as http://HOST:PORT or http://USER:PASSWORD@HOST:PORT";

/// The choice of a proxy for each server.
#[derive(Clone, Default)]
pub enum Proxies {
    #[default]
    None,
    Named(Proxy),
    /// Those of the settings of Windows or macOS.
    #[cfg(any(windows, target_os = "macos"))]
    OfSystem(std::sync::Arc<hyper_util::client::proxy::matcher::Matcher>),
}

#[derive(Clone)]
pub struct Proxy {
    /// `HOST:PORT`.
    address: String,
    /// The line of `Proxy-Authorization`, or nothing.
    credentials: String,
    /// The value of `NO_PROXY`.
    exceptions: String,
}

impl Proxies {
    /// Takes the given URL, or else that of `HTTPS_PROXY`, or else the system's settings. An empty URL means none.
    pub fn choose(given: Option<String>) -> Result<Self, &'static str> {
        let variable = |name| env::var(name).ok();
        let Some(url) = given.or_else(|| variable("HTTPS_PROXY")).or_else(|| variable("https_proxy")) else {
            return Ok(Self::of_system());
        };
        if url.is_empty() {
            return Ok(Self::None);
        }
        // The lower-case variable goes first, as in curl.
        let exceptions =
            ["no_proxy", "NO_PROXY"].into_iter().filter_map(variable).find(|hosts| !hosts.is_empty());
        Ok(Self::Named(url.parse::<Proxy>()?.except(exceptions.unwrap_or_default())))
    }

    /// The proxy through which `HOST:PORT` is reached.
    pub fn for_address(&self, address: &str) -> Option<Proxy> {
        match self {
            Self::None => None,
            Self::Named(proxy) => proxy.is_used_for(address).then(|| proxy.clone()),
            #[cfg(any(windows, target_os = "macos"))]
            Self::OfSystem(settings) => {
                let chosen = settings.intercept(&format!("https://{address}").parse().ok()?)?;
                // The setting `https=HOST:PORT` of Windows arrives as `https://`, but that proxy speaks plain HTTP too.
                let speaks_http = matches!(chosen.uri().scheme_str(), Some("http" | "https"));
                chosen.uri().authority().filter(|_| speaks_http)?.as_str().parse().ok()
            }
        }
    }

    fn of_system() -> Self {
        cfg_select! {
            any(windows, target_os = "macos") => {
                Self::OfSystem(hyper_util::client::proxy::matcher::Matcher::from_system().into())
            }
            _ => Self::None,
        }
    }
}

impl Proxy {
    /// Takes the hosts that are dialled directly, as curl reads `NO_PROXY`.
    ///
    /// | entry | matches |
    /// | --- | --- |
    /// | `*`, as the whole list | every host |
    /// | `example.org` or `.example.org` | that name and all below it |
    /// | `192.0.2.1`, `192.0.2.0/24`, `2001:db8::/32` | hosts that are given as such an address; no name is resolved |
    fn except(self, exceptions: String) -> Self {
        Self { exceptions, ..self }
    }

    fn is_used_for(&self, address: &str) -> bool {
        let host = Authority::split(address);
        let matches = |entry: &str| match host.ip() {
            Some(ip) => names_address(entry, ip),
            None => names_domain_of(entry, host.name()),
        };
        self.exceptions.trim() != "*" && !self.exceptions.split([',', ' ', '\t']).any(matches)
    }

    pub async fn connect(&self, to: &str) -> io::Result<TcpStream> {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("the proxy {}: {error}", self.address));
        self.tunnel(to).await.map_err(named)
    }

    async fn tunnel(&self, to: &str) -> io::Result<TcpStream> {
        let mut socket = connect_tcp(&self.address).await?;
        let request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{}\r\n", self.credentials);
        socket.write_all(request.as_bytes()).await?;

        // In TLS the client speaks first, so nothing follows the head.
        let mut head = Vec::new();
        while head.len() < HEAD_BYTES_MAX && socket.read_buf(&mut head).await? > 0 {
            let mut fields = [httparse::EMPTY_HEADER; 64];
            let mut response = httparse::Response::new(&mut fields);
            if response.parse(&head).map_err(io::Error::other)?.is_complete() {
                return match response.code.unwrap_or_default() {
                    200..300 => Ok(socket),
                    407 => Err(io::Error::other("it answers 407: check the user and password in its URL")),
                    status => Err(io::Error::other(format!("it answers {status}"))),
                };
            }
        }
        Err(io::Error::other("it sent no complete response"))
    }
}

fn names_address(entry: &str, ip: IpAddr) -> bool {
    entry.trim_matches(['[', ']']).parse() == Ok(ip)
        || entry.parse::<Prefix>().is_ok_and(|network| network.contains(&ip))
}

fn names_domain_of(entry: &str, host: &str) -> bool {
    let domain = entry.trim_matches('.').to_ascii_lowercase();
    let host = host.to_ascii_lowercase();
    !domain.is_empty()
        && host.strip_suffix(&domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

impl FromStr for Proxy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let url = Url::parse(&text).ok().filter(|url| url.scheme() == "http").ok_or(FORM)?;
        let address = format!("{}:{}", url.host_str().ok_or(FORM)?, url.port().unwrap_or(80));
        if url.username().is_empty() {
            return Ok(Self { address, credentials: String::new(), exceptions: String::new() });
        }
        let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(&pair)));
        let credentials = format!("Proxy-Authorization: Basic {encoded}\r\n");
        Ok(Self { address, credentials, exceptions: String::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_the_meaning_that_curl_gives_it() {
        let is_direct = |list: &str, address| {
            !"proxy.test:3128".parse::<Proxy>().unwrap().except(list.to_owned()).is_used_for(address)
        };
        for (list, direct, proxied) in [
            ("wiki.test", "wiki.test:443", "notwiki.test:443"),
            ("a.test, .Wiki.test.", "www.wiki.TEST.:443", "test:443"),
            (".wiki.test,,", "wiki.test:443", "192.0.2.1:443"),
            ("192.0.2.1 2.2", "192.0.2.1:443", "192.0.2.2:443"),
            ("192.0.2.9/25", "192.0.2.127:443", "192.0.2.128:443"),
            ("2001:db8::1", "[2001:db8:0::1]:443", "[2001:db8::2]:443"),
            ("2001:db8::/32", "[2001:db8::2]:443", "[2001:db9::2]:443"),
            ("*,a.test", "a.test:443", "wiki.test:443"),
        ] {
            assert!(is_direct(list, direct) && !is_direct(list, proxied), "{list}");
        }
        assert!(is_direct("*", "wiki.test:443") && is_direct("*", "192.0.2.1:443"));
        assert!(!is_direct("", "wiki.test:443"));
    }
}
