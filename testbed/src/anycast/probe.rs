//! Sends one minimal request on its own connection and classifies the outcome.

use std::{
    io::{Error, ErrorKind},
    net::SocketAddr,
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// No head is longer.
const HEAD_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The node with this index answered.
    By(u16),
    /// The connection broke before the first response byte, as it does when a route moves. This node answered the
    /// immediate retry that a browser would make.
    Again(u16),
    Refused,
    /// The connection broke twice, or in the middle of a response.
    Broken,
    /// The request timed out.
    Silent,
    /// The response names no node, is not a 200, or is too short.
    Wrong,
}

impl Outcome {
    /// The node that answered.
    pub fn node(self) -> Option<u16> {
        match self {
            Self::By(node) | Self::Again(node) => Some(node),
            Self::Refused | Self::Broken | Self::Silent | Self::Wrong => None,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Request {
    text: Vec<u8>,
    is_kept: bool,
}

impl Request {
    /// A GET that closes its connection unless `is_kept` is set.
    pub fn new(host: &str, target: &str, is_kept: bool) -> Self {
        let more = if is_kept { "" } else { "Connection: close\r\n" };
        Self { text: format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n{more}\r\n").into_bytes(), is_kept }
    }
}

/// The reason why a connection gave no response.
#[derive(Debug)]
enum Fault {
    /// The connection failed before the first response byte.
    Early(Error),
    /// The connection broke in the middle of a response.
    Late,
    Wrong,
}

/// Sends the request, and retries once if the connection breaks early. The timeout covers both attempts.
pub async fn ask(to: SocketAddr, request: &Request, names: &[String], time_limit: Duration) -> Outcome {
    let attempts = async {
        for if_answered in [Outcome::By, Outcome::Again] {
            match once(to, request, names).await {
                Ok(node) => return if_answered(node),
                Err(Fault::Early(error)) if is_broken(&error) => {}
                Err(fault) => return of(&fault),
            }
        }
        Outcome::Broken
    };
    timeout(time_limit, attempts).await.unwrap_or(Outcome::Silent)
}

pub async fn connect(to: SocketAddr) -> Result<TcpStream, Error> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The state of a persistent connection after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    Open,
    /// The response has announced the end, with `Connection: close`.
    Closed,
    Broken,
}

pub async fn on(stream: &mut TcpStream, request: &Request, names: &[String], time_limit: Duration) -> Kept {
    match timeout(time_limit, exchange(stream, request, names)).await {
        Ok(Ok(head)) if head.is_last => Kept::Closed,
        Ok(Ok(_)) => Kept::Open,
        _ => Kept::Broken,
    }
}

async fn once(to: SocketAddr, request: &Request, names: &[String]) -> Result<u16, Fault> {
    let mut stream = connect(to).await.map_err(Fault::Early)?;
    Ok(exchange(&mut stream, request, names).await?.node)
}

async fn exchange(stream: &mut TcpStream, request: &Request, names: &[String]) -> Result<Head, Fault> {
    stream.write_all(&request.text).await.map_err(Fault::Early)?;
    let (mut bytes, mut chunk) = (Vec::with_capacity(1_024), [0; 16 << 10]);
    let head = loop {
        let early = |error| if bytes.is_empty() { Fault::Early(error) } else { Fault::Late };
        match stream.read(&mut chunk).await.map_err(early)? {
            0 if bytes.is_empty() => return Err(Fault::Early(ErrorKind::ConnectionReset.into())),
            0 => return Err(Fault::Late),
            read => bytes.extend_from_slice(&chunk[..read]),
        }
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            break Head::of(&bytes[..end + 4], names).ok_or(Fault::Wrong)?;
        }
        if bytes.len() > HEAD_BYTES_MAX {
            return Err(Fault::Wrong);
        }
    };
    let mut left = head.whole_bytes.saturating_sub(bytes.len());
    while left > 0 {
        match stream.read(&mut chunk).await {
            Ok(0) | Err(_) => return Err(Fault::Late),
            Ok(read) => left = left.saturating_sub(read),
        }
    }
    if !request.is_kept {
        // The side that closes first keeps its port in TIME_WAIT, so the client waits for the server.
        let _ = stream.read(&mut chunk[..1]).await;
    }
    Ok(head)
}

fn is_broken(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::ConnectionAborted)
}

fn of(fault: &Fault) -> Outcome {
    match fault {
        Fault::Early(error) if error.kind() == ErrorKind::ConnectionRefused => Outcome::Refused,
        Fault::Early(_) | Fault::Late => Outcome::Broken,
        Fault::Wrong => Outcome::Wrong,
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Head {
    node: u16,
    /// Head and body.
    whole_bytes: usize,
    is_last: bool,
}

impl Head {
    /// A node that answers is the last one in `Via` (RFC 9110 section 7.6.3).
    fn of(bytes: &[u8], names: &[String]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let (first, fields) = text.split_once("\r\n")?;
        if first.split(' ').nth(1) != Some("200") {
            return None;
        }
        let (mut node, mut body, mut is_last) = (None, None, false);
        for (name, value) in fields.split("\r\n").filter_map(|line| line.split_once(':')) {
            if name.eq_ignore_ascii_case("via") {
                let by = value.rsplit([' ', ',']).next()?;
                node = names.iter().position(|name| name == by);
            } else if name.eq_ignore_ascii_case("content-length") {
                body = value.trim().parse::<usize>().ok();
            } else if name.eq_ignore_ascii_case("connection") {
                is_last = value.trim().eq_ignore_ascii_case("close");
            }
        }
        Some(Self { node: u16::try_from(node?).ok()?, whole_bytes: bytes.len() + body?, is_last })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::net::TcpListener;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(20);

    fn names() -> Vec<String> {
        ["lon-1", "ams-1"].map(str::to_owned).into()
    }

    #[test]
    fn a_head_names_the_node_that_answered() {
        let head = |text: &str| Head::of(text.as_bytes(), &names());
        let text = "HTTP/1.1 200 OK\r\nvia: 1.1 lon-1, 1.1 ams-1\r\nContent-Length: 7\r\n\r\n";
        assert_eq!(head(text), Some(Head { node: 1, whole_bytes: text.len() + 7, is_last: false }));
        assert!(head(&text.replace("via", "Connection: close\r\nvia")).unwrap().is_last);
        assert_eq!(head(&text.replace("200", "503")), None);
        assert_eq!(head(&text.replace("ams-1", "nyc-1")), None, "nobody of ours");
        assert_eq!(head(&text.replace("Content-Length", "x")), None, "its end is not known");
    }

    /// Serves one connection after the other: each answer is sent and the connection closed, or it is broken at once.
    async fn server(answers: Vec<Option<&'static str>>) -> SocketAddr {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                match answer {
                    Some(answer) => {
                        let _ = stream.read(&mut [0; 1_000]).await;
                        stream.write_all(answer.as_bytes()).await.unwrap();
                    }
                    None => stream.set_zero_linger().unwrap(),
                }
            }
        });
        address
    }

    const ANSWER: &str = "HTTP/1.1 200 OK\r\nvia: 1.1 lon-1\r\ncontent-length: 2\r\n\r\nok";

    #[tokio::test]
    async fn a_connection_that_breaks_early_is_retried_and_reported() {
        let request = Request::new("a.test", "/", false);
        let cases = [
            (vec![Some(ANSWER)], Outcome::By(0)),
            (vec![None, Some(ANSWER)], Outcome::Again(0)),
            (vec![None, None, Some(ANSWER)], Outcome::Broken),
            // A retry in the middle of a response could mix two responses.
            (vec![Some(&ANSWER[..ANSWER.len() - 1]), Some(ANSWER)], Outcome::Broken),
            (vec![Some("HTTP/1.1 503 No\r\n\r\n"), Some(ANSWER)], Outcome::Wrong),
            (vec![], Outcome::Refused),
        ];
        for (answers, expected) in cases {
            let said = format!("{answers:?}");
            let count = answers.len();
            let to = server(answers).await;
            if count == 0 {
                // The listener is gone when its task has ended.
                tokio::task::yield_now().await;
            }
            assert_eq!(ask(to, &request, &names(), TEST_TIMEOUT).await, expected, "{said}");
        }
    }
}
