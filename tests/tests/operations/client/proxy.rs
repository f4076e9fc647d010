//! The commands reach the API through the proxy of their computer, here tinyproxy.

use std::fs;

use starling_tests::{Node, TestCa, free_port, require, until};
use tokio::{net::TcpStream, process::Command};

use super::{Computer, client};

/// Linux takes it for this machine, and the commands for another.
const ELSEWHERE: &str = "0.0.0.0";

#[tokio::test(flavor = "multi_thread")]
async fn only_https_to_another_machine_goes_through_the_proxy() {
    require("tinyproxy");
    let mut computer = Computer::with(&client());
    let (home, authority) = (computer.home.path().to_owned(), TestCa::new());
    let files = authority.issue(&home, "admin", &[ELSEWHERE, "127.0.0.1"]);
    fs::write(home.join("ca.pem"), authority.pem()).unwrap();
    let toml = format!(
        "[admin]\ncert_file = {:?}\nkey_file = {:?}\n[[services]]\nname = 'a'\nhosts = ['a.test']\nbucket = true",
        files.cert, files.key
    );
    let node = Node::builder().toml(toml).start().await;

    let (port, log) = (free_port(), home.join("proxy.log"));
    let settings =
        format!("Port {port}\nListen 127.0.0.1\nBasicAuth ann sesame\nLogFile {log:?}\nLogLevel Connect\n");
    fs::write(home.join("proxy.conf"), settings).unwrap();
    let _proxy = Command::new("tinyproxy")
        .args(["-d", "-c", "proxy.conf"])
        .current_dir(&home)
        .kill_on_drop(true)
        .spawn();
    until("the proxy listens", async || {
        TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())
    })
    .await;
    let tunnels = || fs::read_to_string(&log).unwrap().matches("Established connection to host").count();

    let mut ask = async |password: &str, exceptions: &str, admin: String| {
        let proxy = format!("http://ann:{password}@127.0.0.1:{port}");
        computer.variables = vec![("HTTPS_PROXY", proxy.into()), ("NO_PROXY", exceptions.into())];
        computer.run(&["ready", "--admin", &admin, "--ca-file", "ca.pem"]).await
    };
    let at = |start: &str| format!("{start}:{}", node.admin().port());
    let remote = at(&format!("https://{ELSEWHERE}"));
    assert_eq!((ask("sesame", "", remote.clone()).await.code, tunnels()), (Some(0), 1));
    for (password, exceptions, admin) in [
        ("sesame", "", at("https://127.0.0.1")),
        ("sesame", "", at(&format!("http://{ELSEWHERE}"))),
        ("sesame", ELSEWHERE, remote.clone()),
        ("wrong", "", remote),
    ] {
        let output = ask(password, exceptions, admin.clone()).await;
        assert_eq!((output.code, tunnels()), (Some(0), 1), "{admin} is reached directly: {output:?}");
    }

    let refused = ask("wrong", "", format!("https://{ELSEWHERE}:1")).await;
    assert!(refused.stderr.contains(&format!("the proxy 127.0.0.1:{port}: it answers 40")), "{refused:?}");
    assert!(!refused.stderr.contains("wrong"), "{refused:?}");
}
