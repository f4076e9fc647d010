//! Queries that no resolver sends, over UDP and octet by octet.

use starling_tests::{PATIENCE, Reply};
use tokio::{net::UdpSocket, time::timeout};

use super::*;

const FORMERR: u8 = 1;
const NXDOMAIN: u8 = 3;
const NOTIMP: u8 = 4;
const REFUSED: u8 = 5;

/// `www.cdn.example` for an address.
const QUESTION: &[u8] = b"\x03www\x03cdn\x07example\x00\x00\x01\x00\x01";

/// A header with these flags and counts of questions, answers, authorities and additionals.
fn query(id: u8, flags: [u8; 2], counts: [u8; 4], rest: &[&[u8]]) -> Vec<u8> {
    let counts = counts.map(|count| [0, count]).concat();
    [&[0, id], &flags[..], &counts, &rest.concat()].concat()
}

/// An OPT record of this version with these options.
fn opt(version: u8, options: &[u8]) -> Vec<u8> {
    let length = (options.len() as u16).to_be_bytes();
    [&[0, 0, 41, 4, 208, 0, version, 0, 0], &length[..], options].concat()
}

/// A client whose queries are answered one by one; what must not be answered is followed by one that is.
struct Client(UdpSocket);

impl Client {
    async fn ask(&self, query: &[u8]) -> Vec<u8> {
        self.0.send(query).await.expect("it is sent");
        let mut reply = vec![0; 4096];
        let length = timeout(PATIENCE, self.0.recv(&mut reply)).await.expect("it is answered");
        reply.truncate(length.expect("the door is open"));
        reply
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_query_is_refused_by_its_fault_and_the_server_stays_open() {
    let _turn = beside_others().await;
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let toml = format!("[node]\nregion = \"eu\"\npop = \"lon\"\n{}{}", anycast(""), dns::DOORS);
    let node = Node::builder().origin(origin.url()).toml(toml).start().await;
    routes(&node, "that it announces", |routes| !routes["adverts"][0]["attributes"].is_null()).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    socket.connect(node.dns()).await.expect("the door is there");
    let client = Client(socket);
    let good = |id| query(id, [0, 0], [1, 0, 0, 0], &[QUESTION]);
    let is_good = async |id| {
        let reply = client.ask(&good(id)).await;
        // A reply with authority, no error, and one answer that ends with the address.
        assert_eq!((reply[1], reply[2], reply[3], reply[7]), (id, 0x84, 0, 1), "{reply:x?}");
        assert!(reply.ends_with(&[0, 4, 203, 0, 113, 1]), "{reply:x?}");
    };
    is_good(1).await;

    let long_label = [&[64][..], &[b'a'; 64], b"\x00\x00\x01\x00\x01"].concat();
    let long_name = [[&[63][..], &[b'a'; 63]].concat().repeat(4), b"\x00\x00\x01\x00\x01".to_vec()].concat();
    let options_too_short = opt(0, &[0, 8, 0, 4, 0, 1]);
    let two_options = [opt(0, &[]), opt(0, &[])].concat();
    let bits_too_many = opt(0, &[0, 8, 0, 8, 0, 1, 33, 0, 10, 1, 2, 3]);
    let faults: [(&str, [u8; 4], Vec<u8>, u8); 14] = [
        ("a header alone", [1, 0, 0, 0], vec![], FORMERR),
        ("no question", [0, 0, 0, 0], vec![], FORMERR),
        ("two questions", [2, 0, 0, 0], [QUESTION, QUESTION].concat(), FORMERR),
        ("a question that is cut", [1, 0, 0, 0], QUESTION[..9].to_vec(), FORMERR),
        ("a name that is a pointer to itself", [1, 0, 0, 0], b"\xc0\x0c\x00\x01\x00\x01".to_vec(), FORMERR),
        ("a label of 64", [1, 0, 0, 0], long_label, FORMERR),
        ("a name of 257", [1, 0, 0, 0], long_name, FORMERR),
        ("octets behind the end", [1, 0, 0, 0], [QUESTION, b"\0"].concat(), FORMERR),
        ("an answer in a query", [1, 1, 0, 0], [QUESTION, QUESTION].concat(), FORMERR),
        ("two OPT records", [1, 0, 0, 2], [QUESTION, &two_options].concat(), FORMERR),
        ("an option that is cut", [1, 0, 0, 1], [QUESTION, &options_too_short].concat(), FORMERR),
        ("a client subnet of 33 bits", [1, 0, 0, 1], [QUESTION, &bits_too_many].concat(), FORMERR),
        ("another class", [1, 0, 0, 0], b"\x07version\x04bind\x00\x00\x10\x00\x03".to_vec(), REFUSED),
        ("no such name", [1, 0, 0, 0], b"\x01a\x03cdn\x07example\x00\x00\x01\x00\x01".to_vec(), NXDOMAIN),
    ];
    for (id, (what, counts, rest, code)) in (10..).zip(faults) {
        let reply = client.ask(&query(id, [0, 0], counts, &[&rest])).await;
        assert_eq!((reply[1], reply[2] & 0x80, reply[3] & 0xf), (id, 0x80, code), "{what}: {reply:x?}");
    }
    for opcode in [1, 2, 4, 5, 6, 15_u8] {
        let reply = client.ask(&query(40 + opcode, [opcode << 3, 0], [1, 0, 0, 0], &[QUESTION])).await;
        assert_eq!(
            (reply[1], reply[2], reply[3] & 0xf),
            (40 + opcode, 0x80 | opcode << 3, NOTIMP),
            "{reply:x?}"
        );
    }
    // BADVERS is 16: its upper bits are in the OPT record of the reply, which tells version 0 (RFC 6891).
    let reply = client.ask(&query(60, [0, 0], [1, 0, 0, 1], &[QUESTION, &opt(1, &[])])).await;
    assert_eq!((reply[1], reply[3] & 0xf, reply[11]), (60, 0, 1), "{reply:x?}");
    let record = &reply[reply.len() - 11..];
    assert_eq!((&record[..3], record[5], record[6]), (&[0, 0, 41][..], 1, 0), "{reply:x?}");

    // Replies and what has no header are nobody's queries: the next answer is to the next query.
    for noise in [&query(70, [0x80, 0], [1, 0, 0, 0], &[QUESTION])[..], b"", b"hello", &[0xff; 11]] {
        client.0.send(noise).await.expect("it is sent");
    }
    is_good(71).await;
    let metrics = node.metrics().await;
    for (code, count) in
        [("formerr", 12.0), ("notimp", 6.0), ("badvers", 1.0), ("noerror", 2.0), ("refused", 1.0)]
    {
        assert_eq!(metrics.get("starling_dns_replies_total", &[("code", code)]), Some(count), "{code}");
    }
}
