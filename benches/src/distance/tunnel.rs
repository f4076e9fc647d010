//! The two ways in which an origin dials the node: a connector, and `ssh -R` with its defaults.

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use starling_testbed::net;

use super::site::{NEAR, Site};
use crate::{machine, process::Process, servers::wait_until_listening};

/// The port at the node's machine that `ssh` forwards to the origin.
pub(super) const FORWARDED_PORT: u16 = 4443;

/// A home router's rules, on the origin's machine: each connection gets another port, and none comes in.
const FIREWALL: &str = "table ip home {
    chain translate { type nat hook postrouting priority 100; oif != lo masquerade random; }
    chain input { type filter hook input priority 0; policy drop; iif lo accept; ct state established accept; }
}";

impl Site<'_> {
    fn hide_origin(&self) -> Result<()> {
        let mut nft = Command::new(machine::which("nft").context("needs nft: testbed/setup nftables")?);
        let loaded = net::inside(&self.network.net().origin.namespace, || nft.arg(FIREWALL).output())??;
        ensure!(loaded.status.success(), "{}", String::from_utf8_lossy(&loaded.stderr));
        Ok(())
    }

    pub(super) fn connector(&self) -> Result<Process> {
        self.hide_origin()?;
        let mut create = Command::new(&self.programs.starling);
        create.args(["connectors", "create", "far", "--service=distance", "--admin=127.0.0.1:9000"]);
        let created = net::inside(&self.place(NEAR).namespace, || create.output())??;
        ensure!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));

        let origin = &self.network.net().origin;
        let mut command = Command::new(&self.programs.starling);
        command.args(["connect", str::from_utf8(&created.stdout)?, "--proxy="]);
        command.arg(format!("--to=https://{}", origin.address));
        let mut process =
            Process::start_in("connector", &origin.namespace, &command, &self.subdirectory("connector")?)?;
        process.wait_for(|process| process.printed().find("connected"))?;
        Ok(process)
    }

    /// Returns the server and the client. Their key is made for this trial, and allows no command.
    pub(super) fn ssh(&self) -> Result<[Process; 2]> {
        self.hide_origin()?;
        let dir = self.subdirectory("sshd")?;
        let key = dir.join("key").display().to_string();
        ensure!(
            Command::new("ssh-keygen")
                .args(["-q", "-t", "ed25519", "-N", "", "-f", &key])
                .status()?
                .success()
        );
        let config = format!(
            "HostKey {key}\nAuthorizedKeysFile {key}.pub\nAuthenticationMethods publickey\nMaxSessions 0\n\
             StrictModes no\nPidFile none\nGatewayPorts yes\n"
        );
        fs::write(dir.join("config"), config)?;
        // The server confines itself to this directory, which otherwise its service creates.
        fs::create_dir_all("/run/sshd")?;
        let node = self.place(NEAR);
        let mut command =
            Command::new(machine::which("sshd").context("needs sshd: testbed/setup openssh-server")?);
        command.args(["-D", "-e", "-f"]).arg(dir.join("config"));
        let mut server = Process::start_in("sshd", &node.namespace, &command, &dir)?;
        wait_until_listening(&mut server, (node.address, 22).into())?;

        let origin = &self.network.net().origin;
        let mut command = Command::new("ssh");
        command.args(["-N", "-F", "none", "-i", &key, "-oIdentitiesOnly=yes", "-oBatchMode=yes"]);
        command.args(["-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null"]);
        command.arg(format!("-R{FORWARDED_PORT}:{}:443", origin.address)).arg(node.address.to_string());
        let mut client = Process::start_in("ssh", &origin.namespace, &command, &self.subdirectory("ssh")?)?;
        wait_until_listening(&mut client, (node.address, FORWARDED_PORT).into())?;
        Ok([server, client])
    }
}
