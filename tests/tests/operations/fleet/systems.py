"""Boots minimal Debian systems under systemd-nspawn, on the network of machines.py. What they write stays in memory."""

import contextlib
import os
import pathlib
import re
import socket
import subprocess
import uuid

from machines import ADDRESSES, DIR, INTERNET, LOGS, shell

IMAGE = pathlib.Path("target/tools/debian").resolve()
CGROUPS = pathlib.Path("/sys/fs/cgroup")
HAS_ONLY_CGROUP2 = (CGROUPS / "cgroup.controllers").exists()
TIMEOUT_S = 600


class System:
    def __init__(self, name, init_pid):
        self.name = name
        self.enter = ["nsenter", "--all", f"--target={init_pid}"]
        self.variables = {"PATH": "/usr/bin:/usr/sbin", "HOME": "/home/ops"}

    def attempt(self, command):
        """Returns the exit code and both outputs. The command runs as a user who may call sudo."""
        as_operator = ["setpriv", "--reuid=ops", "--regid=ops", "--init-groups"]
        done = subprocess.run(
            [*self.enter, *as_operator, "bash", "-ec", f"cd; {command}"],
            env=self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            timeout=TIMEOUT_S,
            check=False,
        )
        print(f"{self.name}$ {command}\n{done.stdout}", flush=True)
        return done.returncode, done.stdout

    def run(self, command):
        code, output = self.attempt(command)
        assert code == 0, f"`{command}` exits with {code} on {self.name}"
        return output


def make_root(name):
    layers = pathlib.Path("/run", name)
    root = layers / "root"
    shell(
        f"""umask 022; mkdir -p {layers}/{{root,upper,work}}
        mount -t overlay -o 'lowerdir={IMAGE},upperdir={layers}/upper,workdir={layers}/work' none {root}
        cd {root}
        chroot . useradd --create-home ops
        echo 'ops ALL=(ALL) NOPASSWD: ALL' >etc/sudoers.d/ops
        echo {name} >etc/hostname
        echo '127.0.0.1 localhost {name}' >etc/hosts
        echo 'Dpkg::Use-Pty false;' >etc/apt/apt.conf.d/no-progress
        # A timer could take apt's lock at any moment.
        rm -f etc/systemd/system/timers.target.wants/apt-*
        # Debian's own repository is out of reach.
        rm -f etc/apt/sources.list etc/resolv.conf
        echo 'nameserver {INTERNET}' >etc/resolv.conf
        cat '{DIR}/ca.pem' >>etc/ssl/certs/ca-certificates.crt"""
    )
    return root


@contextlib.contextmanager
def own_cgroup():
    """Two systems in one cgroup would take each other's services for their own."""
    name = f"starling-host-{uuid.uuid4().hex}"
    cgroup = CGROUPS / name if HAS_ONLY_CGROUP2 else CGROUPS / "systemd" / name
    cgroup.mkdir()
    try:
        yield cgroup
    finally:
        # On a machine with both versions of cgroups, systemd-nspawn makes a twin.
        for top in [cgroup, CGROUPS / "unified" / name]:
            for directory, _, _ in os.walk(top, topdown=False):
                os.rmdir(directory)


def await_boot(notifications):
    """Returns the pid of the system's init."""
    received = ""
    while "READY=1" not in received:
        received += notifications.recv(4096).decode() + "\n"
    return re.findall(r"X_NSPAWN_LEADER_PID=(\d+)", received)[0]


@contextlib.contextmanager
def boot(name):
    """The caller has a /run of its own. The console and the journal go to the test's logs."""
    # With a network from unshare, all of /proc/sys is read-only, so the package changes no setting of this machine.
    command = ["unshare", "--net", "systemd-nspawn", "--boot", f"--directory={make_root(name)}", f"--machine={name}"]
    command += ["--register=no", "--keep-unit", "--notify-ready=yes", "--console=read-only", "--resolv-conf=off", "--link-journal=no"]
    variables = {"NOTIFY_SOCKET": f"/run/{name}/notify", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": str(int(HAS_ONLY_CGROUP2))}

    with contextlib.ExitStack() as stack:
        log = stack.enter_context(open(LOGS / f"{name}.log", "w"))
        notifications = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        notifications.bind(variables["NOTIFY_SOCKET"])
        notifications.settimeout(TIMEOUT_S)

        cgroup = stack.enter_context(own_cgroup())
        in_cgroup = ["sh", "-ec", f'echo $$ >{cgroup}/cgroup.procs; exec "$@"', "sh"]
        nspawn = subprocess.Popen([*in_cgroup, *command], env=os.environ | variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        stack.callback(nspawn.wait, TIMEOUT_S)
        stack.callback(nspawn.terminate)

        system = System(name, await_boot(notifications))
        # systemd-nspawn would block once the unread messages fill the queue.
        notifications.close()
        stack.callback(subprocess.call, [*system.enter, "journalctl", "--no-pager"], stdout=log)
        shell(f"ip link add name {name} master internet up type veth peer name eth0 netns {nspawn.pid}")
        shell(
            f"ip link set lo up; ip link set eth0 up; ip address add {ADDRESSES[name]}/24 dev eth0; ip route add default via {INTERNET}",
            system.enter,
        )
        yield system
