use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use http::StatusCode;
use starling_base::handler::{Begun, ClientBody, Response, Scheme};
use starling_proto::FieldList;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, BufWriter, DuplexStream, duplex},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};

use crate::{
    alt_svc::Offer,
    client::{Begin, Client, Shared},
    settings::Limits,
    transport::Transport,
};

/// Like TLS, it accepts bytes that its connection cannot take yet.
impl Transport for BufWriter<DuplexStream> {
    fn socket(&self) -> &TcpStream {
        unreachable!("no write stalls, and nothing is reset")
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_gets_an_event_without_waiting_for_the_next() {
    let handler: Begin = Arc::new(|_| {
        let events = stream::iter([Ok("event".into())]).chain(stream::pending());
        let body = ClientBody::stream(events.boxed(), None);
        Begun::Answered(Response { status: StatusCode::OK, fields: FieldList::default(), body })
    });
    let shared = Arc::new(Shared::new(Limits::default(), Vec::new(), None, Arc::default()));
    let address = ([127, 0, 0, 1], 443).into();
    let client =
        Client::new(shared, (handler, Offer::None), (address, address), (Scheme::Https, false), None);
    let (mut near, far) = duplex(8);
    let mut tasks = JoinSet::new();
    tasks.spawn(super::serve(BufWriter::new(far), Arc::new(client)));
    near.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut lines = BufReader::new(near).lines();
    let event = async { while lines.next_line().await.unwrap().unwrap() != "event" {} };
    timeout(Duration::from_secs(1), event).await.expect("it is flushed");
}
