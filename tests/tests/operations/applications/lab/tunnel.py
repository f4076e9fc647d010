"""A visitor's way to the site. It stands in for DNS and for the visitor's own network."""

import contextlib
import select
import socket
import socketserver
import threading

from .machine import HOST


class Tunnel(socketserver.ThreadingTCPServer):
    """A proxy for `CONNECT site.test:443`. Each connection leaves from the visitor's address, for the next node."""

    daemon_threads = True

    def __init__(self, address: str, entrances: dict[str, int], turn: int) -> None:
        super().__init__(("127.0.0.1", 0), Connection)
        self.address = address
        self.entrances = list(entrances.items())
        self.turn = turn
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def next_port(self) -> int:
        self.turn += 1
        return self.entrances[self.turn % len(self.entrances)][1]

    @property
    def last_node(self) -> str:
        return self.entrances[self.turn % len(self.entrances)][0]

    def stop(self) -> None:
        self.shutdown()
        self.server_close()


class Connection(socketserver.StreamRequestHandler):
    rbufsize = 0
    disable_nagle_algorithm = True

    def handle(self) -> None:
        request = self.rfile.readline().decode().split()
        while self.rfile.readline().strip():
            pass
        if request[:2] != ["CONNECT", f"{HOST}:443"]:
            self.wfile.write(b"HTTP/1.1 403 The lab has only one site\r\ncontent-length: 0\r\n\r\n")
            return

        front = socket.create_connection(("127.0.0.1", self.server.next_port()), source_address=(self.server.address, 0))
        with front, contextlib.suppress(ConnectionError):
            front.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {front: self.connection, self.connection: front}
            while True:
                for ready in select.select(list(other), [], [])[0]:
                    data = ready.recv(1 << 16)
                    if not data:
                        return
                    other[ready].sendall(data)
