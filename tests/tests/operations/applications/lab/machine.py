"""Ports, processes and the places of tools."""

import contextlib
import os
import pathlib
import random
import signal
import socket
import subprocess
import time

HOST = "site.test"
URL = f"https://{HOST}"
WORKSPACE = pathlib.Path(__file__).resolve().parents[5]
TOOLS = WORKSPACE / "target/tools"
CRS = os.environ.get("CRS", "/usr/share/modsecurity-crs")
STARLING = os.path.abspath(os.environ.get("STARLING", WORKSPACE / "target/debug/starling"))
TIMEOUT_S = 180

_reservations = []


def free_port() -> int:
    """Reserves a port until the process ends, in the same way as `free_port` of the Rust tests."""
    for port in random.sample(range(12_000, 32_000), 1000):
        reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            reservation.bind(f"\0starling-port-{port}")
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(type=kind) as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            reservation.close()
            continue
        _reservations.append(reservation)
        return port
    raise OSError("none of 1,000 ports is free")


def until(what: str, holds) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"after {TIMEOUT_S} s it is not yet true that {what}")
        time.sleep(0.05)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def environment(home: pathlib.Path, more: dict | None = None) -> dict[str, str]:
    """The environment of a child. It inherits no proxy, account or setting of the person who runs the lab."""
    path = f"{os.environ['PATH']}:{TOOLS}/bin:/usr/sbin:/sbin"
    variables = {"PATH": path, "HOME": home, "LANG": "C.UTF-8", "PYTHONDONTWRITEBYTECODE": 1} | (more or {})
    # A node that is built for the training of the package writes its counts there.
    if profile := os.environ.get("LLVM_PROFILE_FILE"):
        variables["LLVM_PROFILE_FILE"] = profile
    return {name: str(value) for name, value in variables.items()}


def run(command, **options) -> str:
    """Runs a command to its end, and returns its standard output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False, **options)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(words)} ended with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
    return done.stdout


class Server:
    """A process that runs, with its workers, until it is stopped or the lab ends."""

    # The shell ends the group when its standard input closes, so even a lab that is killed leaves nothing behind.
    GUARD = 'exec 3<&0; (read -r _ <&3; kill -KILL 0) & exec "$@" </dev/null 3<&-'

    def __init__(self, command, log: pathlib.Path, **options) -> None:
        self.log = log
        words = ["sh", "-c", self.GUARD, "sh", *map(str, command)]
        with log.open("ab") as output:
            self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True, **options)
        self.ports = []

    def wait_for_port(self, port: int) -> None:
        def listens() -> bool:
            if self.process.poll() is not None:
                raise RuntimeError(f"{self.log.stem} ended with {self.process.returncode}:\n{self.log.read_text(errors='replace')[-3000:]}")
            return is_listening(port)

        until(f"{self.log.stem} listens", listens)
        self.ports.append(port)

    def stop(self) -> None:
        if self.process.stdin.closed:
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.stdin.close()
        self.process.wait()
        until(f"the workers of {self.log.stem} have ended", lambda: not any(map(is_listening, self.ports)))
