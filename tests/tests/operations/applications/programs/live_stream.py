"""ffmpeg writes HLS into nginx's folder, and is restarted with another picture and the same names. Thirty viewers follow it.

The script hands ffmpeg its frames, a segment at a time, so each play has the same playlists and segments.
"""

import collections
import concurrent.futures
import os
import random
import time

from lab import URL, Site, Visitor, until

SERVICE = 'preset = "video"'
NGINX = """
location /live/ { proxy_pass http://origin; proxy_cache_valid 200 1s; proxy_cache_revalidate on; proxy_cache_lock on; }
"""

SEGMENTS = 5
VIEWERS = 30
FRAMES_PER_SEGMENT = 25
FFMPEG = ["ffmpeg", "-nostdin", "-loglevel", "error"]
# The first playlist under /club/ begins a session, as MediaMTX does, and all other files there need its cookie.
SERVER = """
root www;
types { application/vnd.apple.mpegurl m3u8; video/mp4 mp4 m4s; }
location = /club/index.m3u8 { add_header Set-Cookie "session=$remote_port; Path=/club/"; return 200 "#EXTM3U\\n#EXT-X-STREAM-INF:BANDWIDTH=1\\nlive.m3u8\\n"; }
location /club/ { if ($cookie_session = "") { return 401; } alias www/live/; }
"""


def install(site: Site) -> None:
    (site.home / "www/live").mkdir(parents=True)
    os.mkfifo(site.home / "camera")


def start(site: Site) -> None:
    site.serve_nginx(SERVER)


def broadcast(site: Site, width: int, height: int):
    """Runs the encoder, and yields the name of each segment once the playlist has it."""
    playlist = site.home / "www/live/live.m3u8"
    playlist.unlink(missing_ok=True)
    source = ["-probesize", "32", "-f", "rawvideo", "-pix_fmt", "gray", "-s", f"{width}x{height}", "-i", "camera"]
    video = ["-preset", "ultrafast", "-tune", "zerolatency", "-threads", "1", "-crf", "45", "-g", FRAMES_PER_SEGMENT]
    encoder = site.spawn(*FFMPEG, *source, *video, "-hls_time", "1", "-hls_segment_type", "fmp4", playlist)
    noise = random.Random(width)
    with open(site.home / "camera", "wb", buffering=0) as camera:
        # A segment ends with the first frames of the next.
        camera.write(noise.randbytes(width * height * 10))
        for name in (f"live{number}.m4s" for number in range(SEGMENTS)):
            camera.write(noise.randbytes(width * height * FRAMES_PER_SEGMENT))
            until(f"the playlist has {name}", lambda name=name: playlist.exists() and name in playlist.read_text())
            yield name
    assert encoder.process.wait() == 0


def play(site: Site, alice: Visitor, bob: Visitor, guest: Visitor) -> None:
    viewers = [site.visitor(f"viewer-{number}") for number in range(VIEWERS)]

    def watch(*names: str) -> None:
        with concurrent.futures.ThreadPoolExecutor(VIEWERS) as pool:
            list(pool.map(lambda viewer: [viewer.get(f"/live/{name}", expect=200) for name in names], viewers))

    for size in [(96, 64), (128, 72)]:
        for segment in broadcast(site, *size):
            site.changed(seen_within_s=2)
            watch("live.m3u8", segment)
            if segment == "live0.m4s":
                # Viewers still join, and load this file, when it is an hour old.
                os.utime(site.home / "www/live/init.mp4", (0, time.time() - 3600))
                watch("init.mp4")
        site.changed(seen_within_s=2)
        guest.run(*FFMPEG, "-xerror", "-i", f"{URL}/live/live.m3u8", "-f", "framecrc", "-", expect=0)

    if site.is_mesh:
        sent = collections.Counter(one.target for one in site.counter.exchanges if one.status == 200 and not one.is_for_tool)
        assert all(sent[f"/live/live{number}.m4s"] == 2 for number in range(SEGMENTS)), f"not once for each broadcast: {sent}"

    for member in [alice, bob] * 2:
        for name in ["index.m3u8", "live.m3u8", "init.mp4", "live1.m4s"]:
            member.get(f"/club/{name}", expect=200)
            if name != "index.m3u8":
                guest.get(f"/club/{name}", expect=401)
