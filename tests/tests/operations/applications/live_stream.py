"""ffmpeg encodes in real time. Thirty viewers follow the playlist, and one more ffmpeg decodes the stream."""

import collections
import concurrent.futures
import http.server
import subprocess
import threading
import time

from common import HOME, NODES, ORIGIN_PORT, Visitor, until

SEGMENTS = 20
VIEWERS = 30
FFMPEG = ["ffmpeg", "-nostdin", "-loglevel", "error"]
fetched = collections.Counter()


class Origin(http.server.SimpleHTTPRequestHandler):
    def __init__(self, *arguments) -> None:
        super().__init__(*arguments, directory=HOME)

    def end_headers(self) -> None:
        fetched[self.path] += 1
        self.send_header("cache-control", "max-age=1" if self.path.endswith(".m3u8") else "max-age=600")
        super().end_headers()

    def log_message(self, *arguments) -> None:
        pass


def watch(node: str) -> list[str]:
    """Returns the segments that a viewer played."""
    visitor, played = Visitor(), []
    while True:
        playlist = visitor.get(node, "/live.m3u8")
        assert playlist.status_code == 200
        for name in playlist.text.splitlines():
            if name.endswith(".ts") and name not in played:
                assert visitor.get(node, f"/{name}").content == (HOME / name).read_bytes(), name
                played.append(name)
        if "#EXT-X-ENDLIST" in playlist.text:
            return played
        time.sleep(0.5)


server = http.server.ThreadingHTTPServer(("127.0.0.1", ORIGIN_PORT), Origin)
threading.Thread(target=server.serve_forever, daemon=True).start()
source = ["-re", "-f", "lavfi", "-i", f"testsrc2=size=640x360:rate=25:duration={SEGMENTS}", "-preset", "ultrafast", "-g", "25"]
with subprocess.Popen([*FFMPEG, *source, "-hls_time", "1", "-hls_list_size", "10", HOME / "live.m3u8"]) as encoder:
    until("the stream has begun", (HOME / "live.m3u8").exists)
    stream = ["-http_proxy", f"http://{NODES[0]}", "-i", "http://site.test/live.m3u8"]
    with subprocess.Popen([*FFMPEG, "-xerror", *stream, "-f", "null", "-"]) as player:
        with concurrent.futures.ThreadPoolExecutor(VIEWERS) as viewers:
            played = list(viewers.map(watch, (NODES[number % len(NODES)] for number in range(VIEWERS))))
names = [f"live{number}.ts" for number in range(SEGMENTS)]
assert (encoder.returncode, player.returncode) == (0, 0)
assert played == [names] * VIEWERS, played
print(f"the origin sent the playlist {fetched['/live.m3u8']} times, and segments {fetched.total() - fetched['/live.m3u8']} times")
assert all(fetched[f"/{name}"] == 1 for name in names), fetched
