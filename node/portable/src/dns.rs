//! Queries to name servers, for what the system's resolver does not tell. Names have no last dot.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RecordType},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, ToSocketAddrs, UdpSocket},
    time::timeout,
};

pub const PORT: u16 = 53;
pub const RESOLVERS_MAX: usize = 3;
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The name servers of `/etc/resolv.conf`.
pub async fn system_resolvers() -> Vec<SocketAddr> {
    let file = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
    let address = |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
    file.lines().filter_map(address).map(|ip| SocketAddr::new(ip, PORT)).take(RESOLVERS_MAX).collect()
}

/// How long the addresses of this name stay valid, if a name server of the system knows them.
#[crate::boxed]
pub async fn ttl_of(name: &str, address: IpAddr) -> Option<Duration> {
    let kind = if address.is_ipv4() { RecordType::A } else { RecordType::AAAA };
    for resolver in system_resolvers().await {
        if let Some(reply) = query(resolver, name, kind).await {
            // An alias on the way may expire before the address.
            let seconds = reply.answers.iter().map(|record| record.ttl).min()?;
            return Some(Duration::from_secs(seconds.into()));
        }
    }
    None
}

/// Returns the reply if it is an answer, or says that the name does not exist.
#[crate::boxed]
pub async fn query(server: SocketAddr, name: &str, kind: RecordType) -> Option<Message> {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(absolute(name).ok()?, kind));
    let exchange = async {
        let bytes = query.to_vec().ok()?;
        let reply = Message::from_vec(&over_udp(server, &bytes).await.ok()?).ok();
        match reply.filter(|reply| !reply.metadata.truncation) {
            None => Message::from_vec(&over_tcp(server, &bytes).await.ok()?).ok(),
            whole => whole,
        }
    };
    let reply = timeout(QUERY_TIMEOUT, exchange).await.ok()??;
    let is_answer = matches!(reply.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
    let is_for_query = reply.metadata.id == query.metadata.id && reply.queries == query.queries;
    (is_answer && is_for_query).then_some(reply)
}

async fn over_udp(server: SocketAddr, message: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(message).await?;
    let mut reply = Vec::with_capacity(4_096);
    socket.recv_buf(&mut reply).await?;
    Ok(reply)
}

pub async fn over_tcp(server: impl ToSocketAddrs, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&with_length(message)).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}

pub fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes()[..], bytes].concat()
}

pub fn absolute(name: &str) -> Result<Name, hickory_proto::ProtoError> {
    Name::from_ascii(format!("{name}."))
}
