"""Each viewer gets one signed URL of its own for HLS, DASH and a whole film, and must see the frames of the files."""

import os

from common import FILES, HOME, NODES, ORIGIN_PORT, SITE, at_each_node, costs, run, serve, status_of

FFMPEG = ["ffmpeg", "-nostdin", "-loglevel", "error", "-xerror"]
FOLDER = FILES / "v/7"
PLAYS = [("master.m3u8", []), ("film.mpd", []), ("film.mp4", ["-ss", "6"]), ("film.mp4", [])]


def frames(node: str, source, options: list) -> str:
    return run(node, [*FFMPEG, *options, "-i", source, "-c", "copy", "-f", "framecrc", "-"])


def watch(node: str) -> None:
    sign = [os.environ["STARLING"], "sign", "--config", HOME / "node.toml", "--for", f"{NODES.index(node) + 1}h"]
    for (name, options), right in zip(PLAYS, expected):
        url = run(node, [*sign, "--prefix", "/v/7/", "--format", "path", f"{SITE}/v/7/{name}"]).strip()
        assert frames(node, url, options) == right, name
    assert all(path.startswith("/v/7/") for path in costs[-1]), costs
    assert status_of(node, "GET", "/v/7/low0.ts", {}) == 403


FOLDER.mkdir(parents=True)
source = ["-f", "lavfi", "-i", "testsrc2=size=640x360:rate=25:duration=8", "-preset", "ultrafast", "-qp", "0", "-g", "25"]
run(NODES[0], [*FFMPEG, *source, "film.mp4"], FOLDER)
for output in [["-hls_playlist_type", "vod", "-master_pl_name", "master.m3u8", "low.m3u8"], ["-seg_duration", "2", "film.mpd"]]:
    run(NODES[0], [*FFMPEG, "-i", "film.mp4", "-c", "copy", *output], FOLDER)
expected = [frames(NODES[0], FOLDER / name, options) for name, options in PLAYS]
assert all(len(lines.splitlines()) >= 50 for lines in expected)
serve(ORIGIN_PORT)
at_each_node(watch, sum(file.stat().st_size for file in FOLDER.iterdir()))
