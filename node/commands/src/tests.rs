mod purge;
mod releases;

use clap::{CommandFactory, Parser};
use serde_json::json;

use super::{command::Command, *};

const PROGRAM: Program = Program { version: "0.0.0", parser: small::Cli::command };

pub(crate) fn parse(line: &str) -> Result<Command, clap::Error> {
    match small::Cli::try_parse_from(line.split(' '))?.command {
        small::Command::Shared(command) => Ok(*command),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_command_line_is_well_formed() {
    small::Cli::command().debug_assert();
}

#[test]
fn a_purge_names_something_and_its_timeout_a_unit() {
    assert_eq!(parse("starling purge").unwrap_err().exit_code(), 2);
    assert!(parse("starling purge --all --timeout 5").is_err());
    let Command::Purge(purge) =
        parse("starling purge --tag a --tag b --url x/y --soft --timeout 250ms").unwrap()
    else {
        panic!("a purge");
    };
    assert_eq!((purge.tag.len(), purge.url.len(), purge.soft), (2, 1, true));
    assert_eq!(purge.timeout, Some(Duration::from_millis(250)));
}

#[test]
fn an_unreachable_node_is_a_failure_and_a_wrong_url_a_usage_error() {
    let options = |admin: &str| ClientOptions {
        admin: Some(admin.to_owned()),
        token: None,
        ca_file: None,
        json: false,
    };
    assert_eq!(Client::new(&options("ftp://x")).err().map(|e| e.exit_code()), Some(2));
    assert!(Client::new(&options("https://x:9000")).is_ok());
    assert!(Client::new(&options("127.0.0.1:9000/")).is_ok());
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let failed =
        runtime.block_on(get_and_print(&options(&port.to_string()), "/v1/status", show::status)).unwrap_err();
    assert!(matches!(failed, ClientError::Unreachable { .. }), "{failed}");
    assert_eq!(failed.exit_code(), FAILED);
}

#[test]
fn a_ring_query_takes_a_key_or_a_url() {
    assert_eq!(ring::path_of(None), "/v1/ring");
    let key = "00112233445566778899aabbccddeeff";
    assert_eq!(ring::path_of(Some(key)), format!("/v1/ring?key={key}"));
    assert_eq!(
        ring::path_of(Some("https://a.b/c?d=e&f")),
        "/v1/ring?url=https%3A%2F%2Fa%2Eb%2Fc%3Fd%3De%26f"
    );
}

#[test]
fn peers_and_ring_are_printed_in_columns() {
    let load = json!({"cpu_permille": 125, "in_flight": 1, "peer_in_flight": 0, "requests_per_s": 40,
        "bytes_per_s": 2048, "memory_permille": 0, "queue_us": 0});
    let peer = |name: &str, me: bool, status: &str, load: serde_json::Value| {
        json!({"node": name, "id": "12D3", "region": "eu", "pop": "lon", "status": status, "passed_over": false,
            "self": me, "address": "127.0.0.1:7000", "link_quic": null, "heard_ms_ago": 1500, "rtt_us": 230,
            "weight": 100, "in_ring": status == "alive", "load": load, "health": null, "versions": {}})
    };
    let peers = json!({"node": "lon-1", "id": "12D3",
        "peers": [peer("lon-1", true, "alive", load), peer("paris-1", false, "suspect", json!(null))]});
    let expected = "\
NODE     REGION/POP  STATUS   RING  ADDRESS         HEARD     RTT   CPU  REQ/S   SENT/S  ID    LOSS  IN/S  OUT/S
lon-1 *  eu/lon      alive    yes   127.0.0.1:7000      -  0.2 ms  12 %     40  2.0 KiB  12D3     -     -      -
paris-1  eu/lon      suspect  -     127.0.0.1:7000  1.5 s  0.2 ms     -      -        -  12D3     -     -      -
";
    assert_eq!(show::read(&peers, show::peers), expected);

    let nodes = json!([{"node": "lon-1", "id": "12D3", "weight": 100, "share_permille": 333},
        {"node": "lon-2", "id": "12D4", "weight": 200, "share_permille": 667}]);
    let ring = json!({"node": "lon-1", "pop": "lon", "nodes": nodes, "previous": true, "key": "00ff",
        "owner": "lon-2", "replicas": ["lon-2", "lon-1"]});
    let expected = "\
the ring of lon, as lon-1 sees it; it changed recently, and previous owners are still asked
NODE   WEIGHT   SHARE  ID
lon-1     100  33.3 %  12D3
lon-2     200  66.7 %  12D4
00ff is owned by lon-2, then lon-1";
    assert_eq!(show::read(&ring, show::ring), expected);
}
