//! Whom a node lends its connectors to.

use std::{collections::BTreeMap, net::SocketAddr};

use libp2p_identity::Keypair;
use rustls::server::Acceptor;
use serde_json::{Value, json};
use starling_agent::wire::{self, LONG_BYTES_MAX};
use starling_proto::{
    NodeId,
    members::{Addresses, Member, Profile, Status},
    ring::Ring,
    roster::REVOKED,
    ticket::{Admission, Claim, Ticket},
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::LazyConfigAcceptor;

use super::*;

fn identity(region: &str) -> Identity {
    let keypair = Keypair::generate_ed25519();
    let id = NodeId::of(&keypair.public()).unwrap();
    let [name, region, pop] = [region; 3].map(str::to_owned);
    let claim = Claim { node: id, name, region, pop, may_shield: true, expires_ms: u64::MAX };
    Identity { keypair, id, ticket: Ticket::open(claim).unwrap(), admission: Admission::Open }
}

fn start_hub(peers: &[(&Identity, Status)]) -> Hub {
    let me = identity("eu");
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut members = BTreeMap::new();
    for (node, status) in [&[(&me, Status::Alive)], peers].concat() {
        let addresses = Addresses { mesh: nowhere, link_quic: nowhere };
        let profile = Profile { ticket: node.ticket.clone(), incarnation: 0, addresses, weight: 100 };
        members.insert(node.id, Member::new(profile, status));
    }
    let view = Arc::new(View {
        me: me.id,
        members: members.into_iter().collect(),
        ring: Arc::new(Ring::new(&[(me.id, 100)])),
        previous: None,
        hot: Arc::default(),
        pops: Arc::default(),
    });
    Hub::start(Parts {
        identity: Arc::new(me),
        records: Records::in_memory(),
        view: Arc::new(move || Arc::clone(&view)),
        public: watch::Sender::default().subscribe(),
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
        stream_tasks: TaskTracker::new(),
        stop_streams: CancellationToken::new(),
    })
}

async fn reply_to(hello: &Value, from: &Identity, hub: &Hub) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let accept = async {
        let (socket, from) = listener.accept().await.unwrap();
        hub.accept(LazyConfigAcceptor::new(Acceptor::default(), socket).await.unwrap(), from).await.unwrap();
    };
    let ask = async {
        let (client, _) = starling_portable::peer_tls::mutual_tls(&from.keypair, PROTOCOL).unwrap();
        let socket = TcpStream::connect(address).await.unwrap();
        let (mut tls, _) =
            wire::secure(&Arc::new(client).into(), socket, &address.to_string()).await.unwrap();
        wire::send(&mut tls, hello).await.unwrap();
        wire::receive(&mut tls, LONG_BYTES_MAX).await.unwrap()
    };
    tokio::join!(accept, ask).1
}

#[tokio::test]
async fn a_live_node_of_any_region_may_borrow_and_all_others_learn_why_not() {
    let [distant, suspect, dead, revoked, stranger] = ["us"; 5].map(identity);
    let hub = start_hub(&[
        (&distant, Status::Alive),
        (&suspect, Status::Suspect),
        (&dead, Status::Dead),
        (&revoked, Status::Alive),
    ]);
    hub.0.parts.records.set(REVOKED, &revoked.id.to_string(), Some(String::new()), None).await.unwrap();

    let census = json!("Census");
    let dial = json!({ "Dial": { "connector": "office", "service": "wiki", "scheme": "http" } });
    for node in [&distant, &suspect] {
        assert_eq!(reply_to(&census, node, &hub).await, json!([]));
        assert_eq!(reply_to(&dial, node, &hub).await, json!({ "Err": "Away" }));
    }
    for node in [&dead, &revoked, &stranger] {
        for hello in [&census, &dial] {
            let reply = reply_to(hello, node, &hub).await.to_string();
            assert!(reply.contains("only to live nodes of its mesh"), "{reply}");
        }
    }
}
