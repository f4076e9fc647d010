//! BFD between two addresses of this machine's loopback.

use std::{net::IpAddr, time::Duration};

use starling_base::channels::seen;
use tokio::{sync::watch, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::bgp::bfd::{Path, Report, Settings, State, Watch};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Two addresses that no other run of these tests has.
fn addresses(test: u8) -> [IpAddr; 2] {
    let [_, _, a, b] = std::process::id().to_be_bytes();
    [[127, 100 + test, a, b].into(), [127, 200 + test, a, b].into()]
}

struct Side {
    report: watch::Receiver<Report>,
    _watch: Watch,
    stop: CancellationToken,
    tasks: TaskTracker,
}

fn side(local: IpAddr, peer: IpAddr, stall_ms: u64) -> Side {
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    // The detection time is long, so that a busy machine causes no timeout.
    let settings = Settings { interval_ms: 100, multiplier: 50, stall_ms, ..Settings::default() };
    let mut watch = Watch::new(&tasks, &stop);
    watch.renew(vec![Path { peer, local: Some(local), settings }]).unwrap();
    Side { report: watch.report(peer).unwrap(), _watch: watch, stop, tasks }
}

impl Side {
    async fn is(&mut self, state: State) -> Report {
        self.until(|report| report.state == state).await
    }

    async fn until(&mut self, is_so: impl FnMut(&Report) -> bool) -> Report {
        timeout(TEST_TIMEOUT, seen(&mut self.report, is_so)).await.expect("it comes to that").unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrative_shutdown_is_signalled_and_the_thread_ends() {
    let [a, b] = addresses(0);
    let (mut near, mut far) = (side(a, b, 60_000), side(b, a, 60_000));
    near.is(State::Up).await;
    far.is(State::Up).await;
    near.stop.cancel();
    near.tasks.close();
    timeout(TEST_TIMEOUT, near.tasks.wait()).await.expect("it ends");
    assert_eq!(far.is(State::Down).await.downs, 0, "no failure");
    std::net::UdpSocket::bind((a, 3784))
        .expect("a successor gets the port while the former process still runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runtime_that_stands_still_is_noticed_and_comes_back() {
    let [a, b] = addresses(1);
    let mut far = side(b, a, 60_000);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let near = {
        let _inside = runtime.enter();
        side(a, b, 2_000)
    };
    // A stalled machine may already have brought the session down.
    let downs = far.is(State::Up).await.downs;
    let (freeze, frozen) = std::sync::mpsc::sync_channel::<()>(0);
    // The only worker waits, as it would in an endless loop.
    runtime.spawn(async move {
        let _ = frozen.recv();
    });
    // Down for a moment only: with the next packet the far side waits for the near one.
    far.until(|report| report.downs > downs).await;
    drop(freeze);
    assert_eq!(far.is(State::Up).await.downs, downs + 1);
    near.stop.cancel();
    runtime.shutdown_background();
}

#[tokio::test]
async fn a_port_in_use_is_reported_with_its_address() {
    let [a, b] = addresses(2);
    let _other = std::net::UdpSocket::bind((a, 3784)).unwrap();
    let paths = vec![Path { peer: b, local: Some(a), settings: Settings::default() }];
    let mut watch = Watch::new(&TaskTracker::new(), &CancellationToken::new());
    let error = watch.renew(paths).unwrap_err().to_string();
    assert!(error.contains(&format!("{a}:3784")) && error.contains("another BFD daemon"), "{error}");
}
