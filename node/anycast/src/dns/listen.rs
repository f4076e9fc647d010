//! The DNS server's sockets.

use std::{
    io,
    net::{SocketAddr, UdpSocket as StdSocket},
    sync::Arc,
};

use starling_base::{listen, tasks::Tasks};
use tokio::{
    net::{TcpListener, UdpSocket},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use super::{Answerer, BindError, Settings, tcp, udp};

const BACKLOG: i32 = 1024;
/// The requested receive buffer per socket, in bytes. The kernel may grant less.
const RECEIVE_BYTES: usize = 1 << 20;
/// Tries to find a port that is free for TCP and for UDP, when the system is to choose it.
const PORT_TRIES: usize = 16;

/// Bound sockets of a server, which may come and go while it runs.
pub struct Listeners {
    sockets: Vec<Sockets>,
    answerer: Arc<Answerer>,
}

impl Listeners {
    pub(super) fn bind(settings: &Settings, answerer: Arc<Answerer>) -> Result<Self, BindError> {
        let udp_sockets = match settings.udp_sockets {
            0 => starling_base::machine::cores(),
            count => count,
        };
        let bind = |&address: &SocketAddr| {
            Sockets::bind(address, udp_sockets).map_err(|source| BindError::Listen { address, source })
        };
        let sockets = settings.listen.iter().map(bind).collect::<Result<_, _>>()?;
        Ok(Self { sockets, answerer })
    }

    /// The addresses, with the ports that the system chose.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.sockets.iter().map(|sockets| sockets.address).collect()
    }

    /// Answers until `shutdown`, and then closes the sockets.
    #[starling_base::boxed]
    pub async fn run(self, shutdown: CancellationToken) {
        let mut tasks = JoinSet::new();
        for Sockets { tcp, udp, .. } in self.sockets {
            for socket in udp {
                tasks.keep(
                    "DNS over UDP",
                    &shutdown,
                    udp::serve(socket, self.answerer.clone(), shutdown.clone()),
                );
            }
            tasks.keep("DNS over TCP", &shutdown, tcp::serve(tcp, self.answerer.clone(), shutdown.clone()));
        }
        while tasks.join_next().await.is_some() {}
    }
}

/// One address: a listener for TCP, and sockets for UDP among which the system spreads clients.
pub(super) struct Sockets {
    pub(super) address: SocketAddr,
    pub(super) tcp: TcpListener,
    pub(super) udp: Vec<udp::Socket>,
}

impl Sockets {
    /// Binds all sockets of an address. TCP comes first: it fails if another process is there, where UDP would share
    /// its queries.
    pub(super) fn bind(address: SocketAddr, udp_sockets: usize) -> io::Result<Self> {
        let mut tries = if address.port() == 0 { PORT_TRIES } else { 1 };
        loop {
            tries -= 1;
            match Self::try_bind(address, udp_sockets) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries > 0 => {}
                bound => return bound,
            }
        }
    }

    fn try_bind(address: SocketAddr, udp_sockets: usize) -> io::Result<Self> {
        let tcp = listen::tcp(address, BACKLOG)?;
        let address = tcp.local_addr()?;
        let udp = (0..udp_sockets.max(1)).map(|_| bind_udp(address)).collect::<io::Result<_>>()?;
        Ok(Self { address, tcp, udp })
    }
}

fn bind_udp(address: SocketAddr) -> io::Result<udp::Socket> {
    let socket = listen::udp(address)?;
    socket.set_reuse_port(true)?;
    socket.set_recv_buffer_size(RECEIVE_BYTES)?;
    socket.bind(&address.into())?;
    udp::Socket::new(UdpSocket::from_std(StdSocket::from(socket))?)
}
