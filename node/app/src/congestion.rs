//! Applies `node.tcp_congestion`. Accepted connections inherit the congestion control of their listener.

use std::io;

use socket2::{Domain, SockRef, Socket, Type};
use starling_front::Front;
use starling_link::Link;

/// The algorithm of a socket that asks for `wanted`, or for none.
pub(crate) fn granted(wanted: Option<&str>) -> io::Result<String> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    if let Some(name) = wanted {
        socket.set_tcp_congestion(name.as_bytes())?;
    }
    name_of(&socket)
}

pub(crate) fn apply(wanted: Option<&str>, front: &Front, link: Option<&Link>) {
    let set = |wanted: Option<&str>| {
        let name = granted(wanted)?;
        if wanted.is_some() {
            starling_base::tcp::keep_congestion_control();
        }
        for (_, listener) in front.sockets() {
            // An inherited listener still has the choice of the previous process.
            let listener = SockRef::from(&listener);
            if wanted.is_some() || name_of(&listener)? != name {
                listener.set_tcp_congestion(name.as_bytes())?;
            }
        }
        link.zip(wanted).map_or(Ok(()), |(link, name)| link.set_tcp_congestion(name))
    };
    if let (Err(error), Some(name)) = (set(wanted), wanted) {
        tracing::warn!(name, %error, "the kernel refuses `node.tcp_congestion`; `starling doctor` has the remedy");
        drop(set(None));
    }
}

fn name_of(socket: &Socket) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&socket.tcp_congestion()?).trim_end_matches('\0').to_owned())
}
