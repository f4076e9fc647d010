"""What the scripts share: a file server that counts its bytes, and a way to run a client at a node."""

import collections
import contextlib
import http.client
import http.server
import mimetypes
import os
import pathlib
import random
import re
import socket
import subprocess
import tempfile
import threading

SITE = "http://site.test"
NODES = os.environ["NODES"].split()
ORIGIN_PORT, STORAGE_PORT = map(int, os.environ["PORTS"].split())
TOOLS = pathlib.Path(os.environ["TOOLS"])
HOME = pathlib.Path.home()
FILES = HOME / "files"
MIB = 1 << 20
PIECE_BYTES = 64 << 10
TIMEOUT_S = 120
# For each client, the bytes by path that its requests have cost the origins.
costs = [collections.Counter()]
counting = threading.Lock()
noise = random.Random(1).randbytes


class Files(http.server.BaseHTTPRequestHandler):
    """Serves FILES with validators and single ranges, and without a lifetime."""

    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        # What waits in the kernel counts as sent.
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, PIECE_BYTES)
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_GET(self) -> None:
        file = FILES / self.path.split("?")[0].lstrip("/")
        if not file.is_file():
            return self.reply(404, {})
        stat, kind = file.stat(), mimetypes.guess_type(file)[0] or "application/octet-stream"
        fields = self.validators(file) | {"accept-ranges": "bytes", "content-type": kind}
        if self.headers["if-none-match"] == fields["etag"]:
            return self.reply(304, fields)
        asked = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers["range"] or "")
        if not asked or self.headers["if-range"] not in (None, fields["etag"], fields["last-modified"]):
            return self.reply(200, fields, file.read_bytes())
        first, last = int(asked[1]), min(int(asked[2] or stat.st_size), stat.st_size - 1)
        if first > last:
            return self.reply(416, {"content-range": f"bytes */{stat.st_size}"})
        with file.open("rb") as opened:
            part = os.pread(opened.fileno(), last + 1 - first, first)
        self.reply(206, fields | {"content-range": f"bytes {first}-{last}/{stat.st_size}"}, part)

    def validators(self, file: pathlib.Path) -> dict:
        stat = file.stat()
        return {"etag": f'"{stat.st_mtime_ns:x}-{stat.st_size:x}"', "last-modified": self.date_time_string(stat.st_mtime)}

    def reply(self, status: int, fields: dict, body: bytes = b"") -> None:
        # A response that a node has left, or keeps for further blocks, still fills its socket while the next client runs.
        sent = costs[-1]
        self.send_response(status)
        for name, value in (fields | ({} if status == 304 else {"content-length": len(body)})).items():
            self.send_header(name, value)
        self.end_headers()
        # A short body is counted before its first byte leaves. A client that needs only its start may end before its last.
        piece_bytes = MIB if len(body) <= MIB else PIECE_BYTES
        for at in range(0, 0 if self.command == "HEAD" else len(body), piece_bytes):
            piece = body[at : at + piece_bytes]
            with counting:
                sent[self.path.split("?")[0]] += len(piece)
            self.wfile.write(piece)

    def log_request(self, code="-", size="-") -> None:
        print(f"origin: {self.command} {self.path[:120]} {self.headers['range'] or ''} -> {code}")


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128


def serve(port: int, handler=Files) -> None:
    threading.Thread(target=Server(("127.0.0.1", port), handler).serve_forever, daemon=True).start()


def write(file: pathlib.Path, content: bytes | str) -> pathlib.Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    return file


def new_folder() -> pathlib.Path:
    return pathlib.Path(tempfile.mkdtemp(dir=HOME))


def run(node: str, command: list, folder: pathlib.Path = HOME, fails: bool = False, **variables) -> str:
    """The node is the client's proxy. So all nodes have one host, and no request can go to another machine."""
    variables |= os.environ | {"http_proxy": f"http://{node}", "https_proxy": f"http://{node}"}
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert (done.returncode != 0) == fails, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stderr if fails else done.stdout


def status_of(node: str, method: str, target: str, fields: dict) -> int:
    with contextlib.closing(http.client.HTTPConnection(node, timeout=TIMEOUT_S)) as connection:
        connection.request(method, target, headers={"host": "site.test"} | fields)
        return connection.getresponse().status


def cost_of(client, node: str) -> collections.Counter:
    """Runs a client. The result goes on counting the responses that have begun meanwhile."""
    costs.append(collections.Counter())
    client(node)
    return costs[-1]


def at_each_node(client, large_bytes: int) -> None:
    """The first client may cost the origins about `large_bytes`, and the others only indexes."""
    for node in NODES:
        sent = cost_of(client, node)
        print(f"the client at {node} cost the origins {sent.total()} bytes; the files have {large_bytes}")
        assert sent.total() <= (1.1 * large_bytes if node == NODES[0] else 0) + 20_000, sent
