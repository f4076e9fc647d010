use std::{sync::Arc, time::Duration};

use bytes::BytesMut;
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

use super::head::{self, Scanner};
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

#[test]
fn a_head_is_read_alike_with_and_without_the_scanner() {
    let limits =
        Limits { request_line_bytes_max: 24, head_bytes_max: 48, headers_max: 2, ..Limits::default() };
    let shared = Arc::new(Shared::new(limits, Vec::new(), None, Arc::default()));
    let handler: Begin = Arc::new(|_| unreachable!("only the parser runs"));
    let address = ([127, 0, 0, 1], 80).into();
    let client = Client::new(shared, (handler, Offer::None), (address, address), (Scheme::Http, true), None);

    let mut accepted = 0;
    for valid in ["GET /a HTTP/1.1\r\nHost: a", "GET http://a/ HTTP/1.1\r\nHost: a\r\nb: c", "GET / HTTP/1.0"]
    {
        for piece in ["a", " ", "\r", "\n", "\r\n", "\r\nd:", "\0"] {
            for (at, count) in (0..=valid.len()).flat_map(|at| (0..24).map(move |count| (at, count))) {
                let text = format!("{}{}{}\r\n\r\n", &valid[..at], piece.repeat(count), &valid[at..]);
                let mut input = BytesMut::from(text.as_str());
                let mut scanned_input = input.clone();
                let end = Scanner::default().scan(&input, &client.shared.limits);
                let scanned =
                    end.and_then(|end| head::take_scanned(&mut scanned_input, end.unwrap(), &client));
                let taken = head::take(&mut input, &client);
                assert_eq!(format!("{taken:?}"), format!("{scanned:?}"), "{text:?}");
                assert_eq!(input, scanned_input, "{text:?}");
                accepted += usize::from(taken.is_ok());
            }
        }
    }
    assert!(accepted > 500, "{accepted}");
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
