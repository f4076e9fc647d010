"""What the scripts share: the addresses of the mesh, and a way to run an application."""

import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import time

import requests

SITE = "http://site.test"
NODES = os.environ["NODES"].split()
ORIGIN_PORT = int(os.environ["ORIGIN_PORT"])
TOOLS = pathlib.Path(os.environ["TOOLS"])
HOME = pathlib.Path.home()
TIMEOUT_S = 60


class Direct(requests.adapters.HTTPAdapter):
    """Sends the path alone, as a browser does that has resolved the site's name to this address."""

    def request_url(self, request, proxies) -> str:
        return request.path_url


class Visitor:
    """A browser with its cookies. It can reach the site at any node."""

    def __init__(self) -> None:
        self.session = requests.Session()
        self.session.mount(SITE, Direct())
        self.session.headers["host"] = SITE.removeprefix("http://")

    def send(self, node: str, method: str, target: str, **options) -> requests.Response:
        return self.session.request(method, SITE + target, proxies={"http": f"http://{node}"}, timeout=TIMEOUT_S, **options)

    def get(self, node: str, target: str, **options) -> requests.Response:
        return self.send(node, "GET", target, **options)


def is_hit(response: requests.Response) -> bool:
    return "; hit" in response.headers["cache-status"]


def until(what: str, holds) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline, f"not yet: {what}"
        time.sleep(0.05)


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", ORIGIN_PORT)) == 0


@contextlib.contextmanager
def serving(command: list, **options):
    """Runs the origin, with its workers, until the block ends."""
    process = subprocess.Popen(command, start_new_session=True, **options)
    try:
        until("the application listens", is_listening)
        yield
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
