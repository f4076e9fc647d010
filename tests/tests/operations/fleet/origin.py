"""The site that the guides put behind the mesh, and the files that its operator has."""

import gzip
import http.server
import struct
import time
import zlib

from machines import CERT, DIR, KEY

PATHS = ["/", "/about", "/blog/spring"]
FILES = {
    "fullchain.pem": CERT.read_text(),
    "privkey.pem": KEY.read_text(),
    "nginx.conf": "http { server { listen 80; server_name www.example.org; location / { proxy_pass https://origin.example.org; } } }",
    "access.log": "".join(
        f'192.0.2.7 - - [02/Mar/2026:09:14:{second:02} +0000] "GET {PATHS[second % 3]} HTTP/1.1" 200 5000 "-" "curl"\n' for second in range(60)
    ),
}


def png(width, height):
    chunks = [b"IHDR" + struct.pack(">IIB4x", width, height, 8), b"IDAT" + zlib.compress(bytes((width + 1) * height), 0), b"IEND"]
    return b"\x89PNG\r\n\x1a\n" + b"".join(struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk)) for chunk in chunks)


class Origin(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        path = self.path.partition("?")[0]
        kind, body = {
            "gz": ("application/gzip", gzip.compress((DIR / "city.mmdb").read_bytes())),
            "png": ("image/png", png(640, 48)),
            "mp4": ("video/mp4", bytes(1000)),
            "css": ("text/css", b"p {}\n"),
        }.get(path.rpartition(".")[2], ("text/html", f"<html><head></head><body>{path}</body></html>\n".encode()))
        if path == "/slow":
            time.sleep(0.3)
        status = {"/missing": 404, "/broken": 500}.get(path, 200)
        self.send_response(status)
        # WordPress sends no TTL with a post.
        if status == 200 and path != "/hello-world/":
            self.send_header("cache-control", "max-age=3600")
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_POST = do_GET

    def log_message(self, *_):
        pass
