//! Puts the servers of a case behind connectors. Those of a mesh stand behind a balancer, which leads to its first node only.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use starling_tests::{Node, binary, starling, until};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    process::{Child, Command},
    sync::{Mutex, OwnedMutexGuard},
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use super::origin::Origin;

const BALANCER: &str = "balancer.exchanges.test";
/// The type, version and length of a TLS record.
const RECORD_HEADER_BYTES: usize = 5;

#[derive(Default)]
pub struct Connectors {
    /// By service.
    running: HashMap<String, Mutex<Vec<(Command, Child)>>>,
    /// Nodes wait five seconds for a connector's next process. If all started at once on two cores, they would need longer.
    turn_to_restart: Arc<Mutex<()>>,
    nameless: Arc<AtomicUsize>,
    _balancer: Option<AbortOnDropHandle<()>>,
}

impl Connectors {
    /// Returns when each has a session with the first node. They run under `wrapper`, since it is they who resolve names.
    pub async fn start(origins: &[Origin], nodes: &[&Node], wrapper: &[&str]) -> Self {
        let (mut way_in, mut balancer) = (vec!["--proxy=".to_owned()], None);
        let nameless = Arc::default();
        if nodes.len() > 1 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let proxy = format!("--proxy=http://{}", listener.local_addr().unwrap());
            way_in = vec![proxy, format!("--address={BALANCER}:443")];
            balancer = Some(AbortOnDropHandle::new(tokio::spawn(balance(
                listener,
                nodes[0].https(),
                Arc::clone(&nameless),
            ))));
        }

        let admin = nodes[0].admin_url();
        let (mut running, mut count) = (HashMap::new(), 0.0);
        for origin in origins {
            let service = origin.service();
            let mut of_service = Vec::new();
            for (number, url) in origin.urls().iter().enumerate() {
                let name = format!("{service}-{number}");
                let created =
                    starling(&["connectors", "create", &name, "--service", &service, "--admin", &admin])
                        .await;
                assert_eq!(created.code, Some(0), "{}", created.stderr);
                let mut command = Command::new(wrapper[0]);
                command.args(&wrapper[1..]).arg(binary());
                command
                    .args(["connect", created.stdout.trim(), "--to", url, "--log-level=info"])
                    .args(&way_in);
                command.env_remove("NO_PROXY").env_remove("no_proxy");
                let child = spawn(&mut command, None);
                of_service.push((command, child));
                count += 1.0;
            }
            running.insert(service, Mutex::new(of_service));
        }
        until("all connectors are connected", async || {
            let sessions = nodes[0].metrics().await.get("starling_connector_sessions", &[]);
            if sessions == Some(count) { Ok(()) } else { Err(format!("{sessions:?}")) }
        })
        .await;
        Self { running, turn_to_restart: Arc::default(), nameless, _balancer: balancer }
    }

    /// The handshakes without the balancer's name. One that serves several sites would have sent them elsewhere.
    pub fn nameless_handshakes(&self) -> usize {
        self.nameless.load(Relaxed)
    }

    /// Restarts the connectors of an origin as systemd does, and does not wait for their sessions.
    pub async fn restart(&self, origin: &Origin) {
        let Some(running) = self.running.get(&origin.service()) else { return };
        for (command, child) in running.lock().await.iter_mut() {
            let turn = Arc::clone(&self.turn_to_restart).lock_owned().await;
            let pid = child.id().expect("it runs").to_string();
            assert!(Command::new("sh").args(["-c", "kill $0", &pid]).status().await.unwrap().success());
            child.wait().await.unwrap();
            *child = spawn(command, Some(turn));
        }
    }
}

/// Starts a connector, and passes its errors on. The turn ends when it has a session.
fn spawn(command: &mut Command, mut turn: Option<OwnedMutexGuard<()>>) -> Child {
    let mut child = command.stdin(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().expect("it is piped")).lines();
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            turn.take_if(|_| line.contains(" connected "));
            if !line.contains("INFO") && !line.contains("WARN") {
                eprintln!("{line}");
            }
        }
    });
    child
}

/// It is a proxy that admits only the balancer's name, as Squid may, and the balancer behind it.
async fn balance(listener: TcpListener, node: SocketAddr, nameless: Arc<AtomicUsize>) {
    let mut tunnels = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        tunnels.spawn(tunnel(client, node, Arc::clone(&nameless)));
        while tunnels.try_join_next().is_some() {}
    }
}

async fn tunnel(mut client: TcpStream, node: SocketAddr, nameless: Arc<AtomicUsize>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    if !head.starts_with(format!("CONNECT {BALANCER}:443 ").as_bytes()) {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await;
    }
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;

    let mut hello = vec![0; RECORD_HEADER_BYTES];
    client.read_exact(&mut hello).await?;
    hello.resize(RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([hello[3], hello[4]])), 0);
    client.read_exact(&mut hello[RECORD_HEADER_BYTES..]).await?;
    if !hello.windows(BALANCER.len()).any(|bytes| bytes == BALANCER.as_bytes()) {
        nameless.fetch_add(1, Relaxed);
    }

    let mut node = TcpStream::connect(node).await?;
    node.set_nodelay(true)?;
    node.write_all(&hello).await?;
    copy_bidirectional(&mut client, &mut node).await.map(drop)
}
