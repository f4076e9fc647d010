"""The proxy in front of the program, which counts what the program has to do.

It numbers each response but a 304 in the header `STAMP`. A cache stores that header with the body, so a visitor who gets a number
that somebody has got before has a hit, whatever the cache says of itself.
"""

import contextlib
import dataclasses
import http.client
import http.server
import itertools
import threading

from .machine import TIMEOUT_S

STAMP = "x-lab-response"
HEADERS_SHOWN = ["x-forwarded-for", "cookie", "if-none-match", "if-modified-since"]
HOP_BY_HOP = {"connection", "keep-alive", "transfer-encoding", "expect", "te", "upgrade"}


@dataclasses.dataclass
class Exchange:
    stamp: str
    method: str
    target: str
    status: int
    is_for_tool: bool
    body_bytes: int = 0


class Counter(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port: int, origin_port: int, is_verbose: bool) -> None:
        super().__init__(("127.0.0.1", port), Relay)
        self.origin_port = origin_port
        self.is_verbose = is_verbose
        self.stamps = itertools.count()
        self.exchanges: list[Exchange] = []
        self.connections = 0
        self.open_connections = set()
        # The commands of visitors that are running. The lab does not see the responses that they get.
        self.tools = []
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def process_request(self, request, client_address) -> None:
        self.connections += 1
        self.open_connections.add(request)
        super().process_request(request, client_address)

    def close_request(self, request) -> None:
        self.open_connections.discard(request)
        super().close_request(request)

    def reset(self) -> None:
        """Forgets what has happened. Open connections still count, because visitors' requests will use them."""
        self.exchanges = []
        self.connections = len(self.open_connections)

    def stop(self) -> None:
        self.shutdown()
        self.server_close()


class Relay(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def __getattr__(self, name: str):
        if name.startswith("do_"):
            return self.relay
        raise AttributeError(name)

    def handle(self) -> None:
        # If either side breaks off, the other sees its connection end, as it would without this proxy.
        with contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def log_message(self, *_) -> None:
        pass

    def relay(self) -> None:
        body = self.read_body()
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.origin_port, timeout=TIMEOUT_S)) as origin:
            origin.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
            for name, value in self.headers.items():
                if name.lower() not in HOP_BY_HOP:
                    origin.putheader(name, value)
            if "transfer-encoding" in self.headers:
                origin.putheader("Content-Length", len(body))
            origin.endheaders(body)
            self.pass_on(origin.getresponse())

    def read_body(self) -> bytes:
        if "transfer-encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        chunks = []
        while size := int(self.rfile.readline().split(b";")[0], 16):
            chunks.append(self.rfile.read(size))
            self.rfile.readline()
        while self.rfile.readline().strip():
            pass
        return b"".join(chunks)

    def pass_on(self, response: http.client.HTTPResponse) -> None:
        exchange = Exchange(str(next(self.server.stamps)), self.command, self.path, response.status, bool(self.server.tools))
        # The check after `services set` is no work for visitors, and a slow node's part of it may come late.
        if not self.headers.get("user-agent", "").startswith("starling-check"):
            self.server.exchanges.append(exchange)
        if self.server.is_verbose:
            shown = [f"{name}: {self.headers[name][:60]}" for name in HEADERS_SHOWN if name in self.headers]
            print(f"{'':6} origin {response.status} {self.command} {self.path[:100]} #{exchange.stamp} {shown}")
        is_chunked = response.length is None or (response.chunked and response.length != 0)

        self.send_response_only(response.status, response.reason)
        for name, value in response.getheaders():
            if name.lower() not in HOP_BY_HOP:
                self.send_header(name, value)
        if response.status != 304:
            self.send_header(STAMP, exchange.stamp)
        if is_chunked:
            self.send_header("Transfer-Encoding", "chunked")
        if response.will_close:
            self.send_header("Connection", "close")
        self.end_headers()

        while response.length != 0 and (data := response.read1(1 << 16)):
            exchange.body_bytes += len(data)
            self.wfile.write(b"%x\r\n%b\r\n" % (len(data), data) if is_chunked else data)
        if is_chunked:
            self.wfile.write(b"0\r\n\r\n")
        elif response.length:
            self.close_connection = True
