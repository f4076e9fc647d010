"""Follows the guides with the real packages, apt, sudo and systemd. Each guide finds the hosts as the one before has left them.

STARLING_GUIDES selects stories by a regular expression. The upgrade needs STARLING_FORMER_BINARY.
"""

import http.client
import pathlib
import re
import socket
import ssl
import subprocess
import sys

import machines
import releases
import transcript
from machines import ADDRESSES, BINARY, DIR, INTERNET, SITE, shell, until
from reader import follow_each
from systems import boot

CLUSTER_KEY = "/var/lib/starling/mesh/cluster.key"
CONFIG = "/etc/starling/node.toml"
CURL_REFUSED = 7
# The guides tell their reader to wait for what these commands show. All others get one attempt.
AWAITED = ("starling certificates", "starling routes")


def fences(guide):
    return transcript.fences(pathlib.Path(f"docs/{guide}.md").read_text())


def former_fences(guide):
    return transcript.fences(subprocess.check_output(["git", "show", f"{releases.FORMER_COMMIT}:docs/{guide}.md"], text=True))


def perform(host, command, shown):
    """Returns the real values of what the guide shortens."""
    if command.startswith(AWAITED):
        until(f"`{command}` prints:\n{shown}", lambda: transcript.compare(shown, host.run(command)) is not None)
        return {}
    values = transcript.compare(shown, host.run(command))
    assert values is not None, f"`{command}` does not print:\n{shown}"
    return values


def follow(some_fences, first, *others):
    """A fence runs on the first host, unless its first line names another."""
    values = {}
    for language, body in some_fences:
        host = next((other for other in others if body.startswith(f"# on {other.name}\n")), first)
        for command, shown in transcript.commands(language, body):
            for short, real in values.items():
                command = command.replace(short, real)
            values |= perform(host, command, shown)


def version_of(binary):
    return shell(f"'{binary}' version")


def install(host, binary=BINARY):
    language, body = fences("start/install")[0]
    host.variables["RELEASE"] = releases.URL
    # The guide shows the current version, but the repository may have only the former.
    follow([(language, body.replace(version_of(BINARY).split()[1], version_of(binary).split()[1]))], host)
    use_test_authority(host)


def use_test_authority(host):
    host.run("echo STARLING_ACME_DIRECTORY=https://ca.example.org:14000/dir | sudo tee /etc/starling/node.env")


def node_pid(host):
    return int(host.run("systemctl show --value --property=MainPID starling"))


def assert_hit(host):
    head = host.run(f"curl -fsSI --connect-to ::{ADDRESSES[host.name]} https://{SITE}/about")
    assert re.search(r"^cache-status: .*; hit", head, re.MULTILINE), head


def assert_removed(host):
    host.run("test ! -e /usr/bin/starling")
    assert not host.run("ss --no-header --listening --tcp --udp"), "a port is still open"


def announce_prefix(node, laptop):
    *at_node, at_laptop = fences("network/anycast")
    machines.start_router()
    follow(at_node, node)
    until("the router has the route", lambda: shell("ip route show proto bird"))
    follow([at_laptop], laptop)


def forbid_ipv6(host):
    directory = "/etc/systemd/system/starling.service.d"
    host.run(f"sudo mkdir {directory} && printf '[Service]\\nRestrictAddressFamilies=~AF_INET6\\n' | sudo tee {directory}/ipv4.conf")
    host.run("sudo systemctl daemon-reload")


def remove_and_purge(host):
    key = host.run(f"sudo sha256sum {CLUSTER_KEY}").split()[0]
    host.run("sudo apt remove -y starling")
    assert_removed(host)
    host.run(f"sudo ls {CONFIG} {CLUSTER_KEY}")

    [kept] = re.findall(r"the cluster key is kept in (\S+);", host.run("sudo apt purge -y starling"))
    assert host.run(f"sudo sha256sum {kept}").split()[0] == key
    assert host.run(f"sudo stat --format=%a {kept}") == "600\n"
    for path in [CONFIG, "/var/lib/starling", "/var/log/starling"]:
        host.run(f"sudo test ! -e {path}")


def from_the_repository_to_the_removal(built):
    releases.publish(built / "current")
    with boot("lon-1") as first, boot("ams-1") as second:
        install(first)
        follow(fences("start/one-machine"), first)
        follow(fences("operate/monitoring"), first)
        first.run("sudo systemctl reload starling")
        announce_prefix(first, laptop=second)

        install(second)
        second.run("sudo hostname localhost && echo STARLING_NAME=ams-1 | sudo tee -a /etc/starling/node.env")
        forbid_ipv6(second)
        follow(fences("operate/grow"), first, second)
        assert "router_id" not in second.run(f"sudo cat {CONFIG}"), "the new node has the BGP identity of the first"
        assert "2 of 2 nodes" in second.run(f"starling purge https://{SITE}/about")

        assert "cluster key" not in second.run("sudo apt purge -y starling")
        assert_removed(second)
        remove_and_purge(first)
        until("the route is withdrawn", lambda: not shell("ip route show proto bird"))


def upgrade(host):
    config = host.run(f"sudo cat {CONFIG}")
    host.run("starling drain --wait")
    host.run("sudo apt update && sudo apt upgrade -y")
    until("the node is ready", lambda: host.attempt("curl -fsS http://127.0.0.1:9000/readyz")[0] == 0)
    assert host.run(f"sudo /proc/{node_pid(host)}/exe version") == version_of(BINARY)
    assert host.run(f"sudo cat {CONFIG}") == config


def a_mesh_upgrades_from_the_former_package(built):
    releases.publish(built / "former")
    with boot("lon-1") as first, boot("ams-1") as second:
        for host in [first, second]:
            install(host, releases.FORMER_BINARY)
        follow(former_fences("start/one-machine"), first)
        follow(former_fences("operate/grow"), first, second)

        releases.publish(built / "current")
        for host in [first, second]:
            host.run(f"curl -fsS --connect-to ::{ADDRESSES[host.name]} https://{SITE}/about")
            upgrade(host)
            assert_hit(host)
            assert "2 of 2 nodes" in host.run(f"starling purge https://{SITE}/about")
        assert first.run("apt-cache madison starling").count(releases.URL) == 2, "the repository keeps the former package"
        remove_and_purge(first)


def the_rpm_package_installs_restarts_and_goes(built):
    releases.publish(built / "current")
    [package] = built.glob("current/*.rpm")
    # On Debian, rpm knows of no library. It runs the same scripts for a reinstallation as for an upgrade.
    reinstall = f"sudo rpm --nodeps --reinstall {package.name}"
    with boot("lon-1") as host:
        host.run(f"curl -fsSO {releases.URL}/{package.name} && sudo rpm --nodeps --install {package.name}")
        assert host.run("stat --format='%U:%G %a' /etc/starling") == "root:starling 750\n"
        use_test_authority(host)
        follow(fences("start/one-machine"), host)

        before = node_pid(host)
        host.run(f"echo 'mistake = 1' | sudo tee -a {CONFIG}")
        assert "does not take the configuration" in host.run(reinstall)
        assert node_pid(host) == before

        host.run(f"sudo sed -i /^mistake/d {CONFIG}")
        host.run(reinstall)
        assert node_pid(host) != before
        host.run("systemctl is-enabled starling && systemctl is-active starling")

        host.run("sudo rpm --erase starling")
        assert_removed(host)
        host.run(f"sudo ls {CONFIG}.rpmsave {CLUSTER_KEY}")
        assert not host.run("find /etc/systemd -name 'starling*'")


def begin_download(host):
    """It lasts until `releases.END` is set."""
    connection = http.client.HTTPSConnection(ADDRESSES[host.name], timeout=600)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    connection.sock = tls.wrap_socket(socket.create_connection((connection.host, 443), 600), server_hostname=SITE)
    connection.request("GET", releases.ENDLESS, headers={"host": SITE})
    return connection.getresponse()


def restarts_overlap_and_a_broken_node_refuses(built):
    releases.publish(built / "current")
    with boot("lon-1") as host:
        install(host)
        follow(fences("start/one-machine"), host)
        assert "ERROR" not in host.run("sudo journalctl -u starling -p err")
        download, pids = begin_download(host), [node_pid(host)]
        assert "only root" in host.attempt("starling restart --data /var/lib/starling")[1]
        for command in ["sudo starling restart", "sudo apt reinstall -y starling", "sudo starling restart"]:
            host.run(command)
            until("systemd follows the new process", lambda: node_pid(host) not in pids)
            pids.append(node_pid(host))
        releases.END.set()
        assert b"end\n" in iter(download.readline, b"")
        until("the former processes end", lambda: all(host.attempt(f"test -e /proc/{pid}")[0] for pid in pids[:-1]))
        host.run("sudo systemctl reload starling")
        assert (node_pid(host), host.run("systemctl show --value --property=NRestarts starling")) == (pids[-1], "0\n")

        host.run(f"echo 'mistake = 1' | sudo tee -a {CONFIG}")
        assert "mistake" in host.attempt("sudo starling restart")[1]
        assert node_pid(host) == pids[-1]
        assert host.attempt("sudo systemctl restart starling")[0]
        assert host.attempt("curl -sS --max-time 60 http://127.0.0.1/")[0] == CURL_REFUSED
        until("the journal has the error", lambda: "mistake" in host.run("sudo journalctl -u starling -p err"))

        host.run(f"sudo sed -i /^mistake/d {CONFIG} && sudo systemctl restart starling && sudo starling restart")
        hung = node_pid(host)
        host.run(f"sudo sh -c 'kill -STOP {hung}'")
        until("the watchdog replaces a successor that hangs", lambda: node_pid(host) not in (0, hung))


STORIES = {
    "guides": from_the_repository_to_the_removal,
    "restarts": restarts_overlap_and_a_broken_node_refuses,
    "rpm": the_rpm_package_installs_restarts_and_goes,
}
if releases.FORMER_BINARY:
    STORIES["upgrade"] = a_mesh_upgrades_from_the_former_package


def run_story(name):
    shell("mount -t tmpfs -o mode=755 none /run")
    machines.start_internet()
    machines.start_origin(releases.Origin)
    machines.start_resolver([f"*.example.org. 60 IN A {INTERNET}", f"{SITE}. 60 IN A {ADDRESSES['lon-1']}"])
    machines.start_authority(f"{INTERNET}:53")
    # A story's directory lies in that of `main`.
    STORIES[name](built=DIR.parent)


def main():
    releases.build_current(DIR / "current")
    if releases.FORMER_BINARY:
        releases.build_former(DIR / "former")
    follow_each(STORIES)


if sys.argv[6:]:
    run_story(sys.argv[6])
else:
    main()
