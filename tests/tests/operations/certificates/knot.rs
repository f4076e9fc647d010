//! Knot as the name server of `site.test` and `proofs.test`, and Unbound as a resolver in front of it.

use std::{os::unix::fs::PermissionsExt, path::PathBuf};

use starling_tests::{free_port, require, until};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::pebble::quiet;

pub const SECRET: &str = "c2VjcmV0IG9mIHRoZSB0ZXN0cycgbmFtZSBzZXJ2ZXI=";

/// Both stop on drop.
pub struct Knot {
    pub port: u16,
    pub resolver: u16,
    _servers: [Child; 2],
    dir: TempDir,
}

impl Knot {
    /// `records` are those of `site.test`. NS records name no port, so `delegated` tells the resolver of other servers.
    pub async fn start(records: &str, delegated: &[(&str, u16)]) -> Self {
        require("knot");
        let (dir, port, resolver) = (tempfile::tempdir().unwrap(), free_port(), free_port());
        let write = |name: &str, text: String| std::fs::write(dir.path().join(name), text).unwrap();
        let (path, head) =
            (dir.path().display(), "$TTL 0\n@ SOA ns.invalid. ops 1 60 60 60 0\n@ NS ns.invalid.\n");
        write("site.test.zone", format!("{head}{records}\n"));
        write("proofs.test.zone", head.to_owned());
        write(
            "knot.conf",
            format!(
                "server:
  listen: 127.0.0.1@{port}
  rundir: {path}
database:
  storage: {path}
key:
  - id: sha256
    algorithm: hmac-sha256
    secret: {SECRET}
  - id: sha512
    algorithm: hmac-sha512
    secret: {SECRET}
acl:
  - id: update
    key: [sha256, sha512]
    action: update
template:
  - id: default
    storage: {path}
    acl: update
zone:
  - domain: site.test
  - domain: proofs.test
"
            ),
        );
        let stub =
            |(zone, port): &(&str, u16)| format!("stub-zone:\n name: {zone}\n stub-addr: 127.0.0.1@{port}\n");
        let stubs: String = [(".", port), ("site.test", port), ("proofs.test", port)]
            .iter()
            .chain(delegated)
            .map(stub)
            .collect();
        write(
            "unbound.conf",
            format!(
                "server:
 interface: 127.0.0.1@{resolver}
 outgoing-interface: 127.0.0.1
 do-ip6: no
 username: ''
 chroot: ''
 pidfile: ''
 directory: {path}
 use-syslog: no
 module-config: iterator
 do-not-query-localhost: no
 local-zone: test. nodefault
 cache-max-ttl: 0
{stubs}"
            ),
        );
        write(
            "hook",
            format!(
                r#"#!/bin/sh
case $2 in *.denied.site.test.) echo "the token has expired" >&2; exit 3;; esac
case $1 in present) verb=add;; cleanup) verb=del;; esac
printf 'server 127.0.0.1 {port}\nzone site.test\n%s %s 0 %s %s\nsend\n' $verb "$2" "${{4:-TXT}}" "$3" |
  knsupdate -y hmac-sha256:sha256:{SECRET}
"#
            ),
        );
        std::fs::set_permissions(dir.path().join("hook"), PermissionsExt::from_mode(0o755)).unwrap();
        let _servers = [("knotd", "-c", "knot.conf"), ("unbound", "-dc", "unbound.conf")].map(
            |(program, flags, file)| {
                let mut command = Command::new(program);
                command
                    .env("PATH", std::env::var("PATH").unwrap() + ":/usr/sbin")
                    .arg(flags)
                    .arg(dir.path().join(file));
                quiet(command)
            },
        );
        for (port, zone) in [(port, "site.test"), (port, "proofs.test"), (resolver, "site.test")] {
            has(port, zone, "NS", "ns.invalid.").await;
        }
        Self { port, resolver, _servers, dir }
    }

    pub fn hook(&self) -> PathBuf {
        self.dir.path().join("hook")
    }

    /// Adds a record as the node prints it.
    pub async fn add(&self, record: &str) {
        let [name, kind, data] = record.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{record}")
        };
        assert!(
            Command::new("sh")
                .arg(self.hook())
                .args(["present", name, data, kind])
                .status()
                .await
                .unwrap()
                .success()
        );
    }

    pub fn rfc2136(&self, zone: &str, key: &str) -> String {
        let server = format!("server = '127.0.0.1:{}'", self.port);
        format!(
            "[[acme.rfc2136]]\nzone = '{zone}'\n{server}\nkey_name = '{key}'\nalgorithm = 'hmac-{key}'\nsecret = '{SECRET}'\n"
        )
    }
}

/// Waits until a server gives exactly this answer.
pub async fn has(port: u16, name: &str, kind: &str, expected: &str) {
    until(&format!("{name} has the {kind} record {expected:?}"), async || {
        let mut dig = Command::new("kdig");
        let output = dig
            .args(["@127.0.0.1", "-p", &port.to_string(), "+short", "+tcp", name, kind])
            .output()
            .await
            .unwrap();
        let is_so = output.status.success() && output.stdout.trim_ascii() == expected.as_bytes();
        if is_so { Ok(()) } else { Err(format!("{output:?}")) }
    })
    .await;
}
