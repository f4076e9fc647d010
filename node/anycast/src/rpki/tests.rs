use std::time::Duration;

use starling_base::channels::seen;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    net::TcpListener,
};

use super::*;

const RESET_QUERY: &str = "0102000000000008";
const RESPONSE: &str = "0103000700000008";
/// 192.0.2.0/24 up to /24 for AS 64512, and its withdrawal.
const ANNOUNCE: &str = "010400000000001401181800c00002000000fc00";
const WITHDRAW: &str = "010400000000001400181800c00002000000fc00";
/// Serial 1, with a refresh of 60 s and an expiry of 600 s.
const END: &str = "0107000700000018000000010000003c0000003c00000258";
const SERIAL_QUERY: &str = "010100070000000c00000001";

fn prefixes() -> Vec<Prefix> {
    vec!["192.0.2.0/24".parse().unwrap()]
}

fn settings(validators: Vec<String>) -> Settings {
    Settings { validators, asn: Some(64512) }
}

/// A monitor whose session runs over the returned stream.
fn monitor() -> (Monitor, DuplexStream) {
    let ((near, far), (sender, session), mut task) =
        (duplex(4096), watch::channel(Arc::default()), JoinSet::new());
    task.spawn(async move { drop(Client::new(prefixes(), sender).follow(near).await) });
    (Monitor { settings: settings(Vec::new()), prefixes: prefixes(), session, _task: task }, far)
}

async fn exchange(stream: &mut (impl AsyncReadExt + AsyncWriteExt + Unpin), query: &str, response: &[&str]) {
    let mut received = vec![0; query.len() / 2];
    stream.read_exact(&mut received).await.unwrap();
    assert_eq!(hex::encode(received), query);
    stream.write_all(&hex::decode(response.concat()).unwrap()).await.unwrap();
}

/// The validity after this much virtual time.
async fn after(seconds: u64, monitor: &Monitor) -> Validity {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    monitor.report().prefixes[0].validity
}

#[tokio::test(start_paused = true)]
async fn a_refresh_applies_changes_and_a_cache_reset_starts_over() {
    let (monitor, mut validator) = monitor();
    assert_eq!(after(1, &monitor).await, Validity::Unknown);
    exchange(&mut validator, RESET_QUERY, &[RESPONSE, ANNOUNCE, END]).await;
    assert_eq!(after(1, &monitor).await, Validity::Valid);
    exchange(&mut validator, SERIAL_QUERY, &[RESPONSE, WITHDRAW, END]).await;
    assert_eq!(after(1, &monitor).await, Validity::NotFound);
    exchange(&mut validator, SERIAL_QUERY, &["0108000000000008"]).await;
    exchange(&mut validator, RESET_QUERY, &[RESPONSE, ANNOUNCE, END]).await;
    assert_eq!(after(1, &monitor).await, Validity::Valid);
}

#[tokio::test(start_paused = true)]
async fn a_broken_transfer_changes_nothing_and_old_roas_expire() {
    let (monitor, mut validator) = monitor();
    exchange(&mut validator, RESET_QUERY, &[RESPONSE, ANNOUNCE, END]).await;
    exchange(&mut validator, SERIAL_QUERY, &[RESPONSE, WITHDRAW]).await;
    assert_eq!(after(500, &monitor).await, Validity::Valid);
    assert_eq!(after(100, &monitor).await, Validity::Unknown);
}

#[tokio::test]
async fn the_second_validator_takes_over_and_may_speak_version_zero() {
    let (first, second) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let validators = [&first, &second].map(|listener| listener.local_addr().unwrap().to_string());
    let mut monitor = None;
    Monitor::renew(&mut monitor, Some(&settings(validators.to_vec())), &prefixes());
    let mut monitor = monitor.unwrap();
    let mut stream = first.accept().await.unwrap().0;
    exchange(&mut stream, RESET_QUERY, &[&hex::encode("HTTP/1.1 400 Bad Request")]).await;
    let mut stream = second.accept().await.unwrap().0;
    exchange(&mut stream, RESET_QUERY, &["000a0004000000100000000000000000"]).await;
    let mut stream = second.accept().await.unwrap().0;
    let response = ["0003000700000008", "00", &ANNOUNCE[2..], "000700070000000c00000001"];
    exchange(&mut stream, "0002000000000008", &response).await;
    seen(&mut monitor.session, |session| session.data.is_some()).await.unwrap();
    let report = monitor.report();
    assert_eq!((&report.validator, report.prefixes[0].validity), (&validators[1], Validity::Valid));
    assert_eq!(report.problems().count(), 0);
}
