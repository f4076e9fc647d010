//! Tests the DNS server with `dig`, which validates replies independently.

use std::{net::SocketAddr, sync::Arc};

use tokio::{process::Command, time::timeout};

use super::{
    sockets::{Open, TEST_TIMEOUT, loopback},
    *,
};

/// From the server's address, `dig` would sometimes draw the server's port too, and read its own query.
async fn dig(address: SocketAddr, args: &[&str]) -> String {
    let port = address.port().to_string();
    let output = Command::new("dig")
        .args(["@127.0.0.1", "-b", "127.0.0.9", "-p", &port, "+norec", "+tries=1", "+time=10"])
        .args(args)
        .output()
        .await
        .expect("dig is installed");
    String::from_utf8(output.stdout).expect("text")
}

#[tokio::test]
async fn dig_gets_weighted_and_health_aware_answers() {
    let open = Open::server(&loopback());
    let address = open.addresses[0];
    let short = async |args: &[&str]| dig(address, &[&["+short"], args].concat()).await;
    for (subnet, expected) in [("10.1.2.0/24", "198.51.100.1\n"), ("10.2.0.0/16", "198.51.100.2\n")] {
        let subnet = format!("+subnet={subnet}");
        assert_eq!(short(&["www.cdn.example", "A", &subnet]).await, expected);
        assert_eq!(short(&["www.cdn.example", "A", &subnet, "+tcp"]).await, expected);
    }
    let full = dig(address, &["wWw.cdn.example", "A", "+subnet=10.1.2.0/24"]).await;
    for line in
        ["status: NOERROR", "flags: qr aa;", "CLIENT-SUBNET: 10.1.2.0/24/16", "(good)", "wWw.cdn.example."]
    {
        assert!(full.contains(line), "{line} in {full}");
    }
    assert!(!full.contains(";; WARNING") && !full.contains(";; Warning"), "{full}");
    let opted_out = dig(address, &["www.cdn.example", "A", "+subnet=0"]).await;
    assert!(
        opted_out.contains("CLIENT-SUBNET: 0.0.0.0/0/0") || opted_out.contains("CLIENT-SUBNET: 0/0/0"),
        "{opted_out}"
    );
    for (args, status) in [
        (["nope.cdn.example", "A", "+edns=0"], "NXDOMAIN"),
        (["www.example", "A", "+edns=0"], "REFUSED"),
        (["www.cdn.example", "A", "+opcode=5"], "NOTIMP"),
        (["www.cdn.example", "+header-only", "+nocookie"], "FORMERR"),
        (["www.cdn.example", "+header-only", "+cookie"], "NOERROR"),
        (["version.bind", "TXT", "-cCH"], "REFUSED"),
        (["www.cdn.example", "AXFR", "+edns=0"], "Transfer failed"),
    ] {
        let full = dig(address, &args).await;
        assert!(full.contains(status), "{args:?}: {full}");
    }
    let versions = dig(address, &["www.cdn.example", "A", "+edns=1", "+noednsnegotiation"]).await;
    assert!(versions.contains("status: BADVERS"), "{versions}");
    // All clients of Amsterdam, after its failure.
    let mut weights = three();
    weights.pops[0].is_healthy = false;
    weights.pops[2].weight = 0;
    open.weights.send_replace(Arc::new(weights));
    let moved = async {
        let mut found = String::new();
        while found != "198.51.100.2\n" {
            assert!(found.is_empty() || found == "198.51.100.1\n", "{found}");
            found = short(&["www.cdn.example", "A", "+subnet=10.1.2.0/24"]).await;
        }
    };
    timeout(TEST_TIMEOUT, moved).await.expect("they are sent to Frankfurt");
    open.weights.send_replace(Arc::new(down()));
    let fallen = async {
        while !dig(address, &["x.fall.example", "A"]).await.contains("CNAME\twww.othercdn.example.") {}
    };
    timeout(TEST_TIMEOUT, fallen).await.expect("they are sent to the other CDN");
    open.close().await;
}
