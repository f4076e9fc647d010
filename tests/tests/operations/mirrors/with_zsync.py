"""zsync updates a file that has changed in 50 places. It asks for 20 ranges at a time, and takes no 200 for them."""

import re
import subprocess

from common import FILES, MIB, NODES, ORIGIN_PORT, SITE, Files, cost_of, new_folder, noise, run, serve, write

OLD = noise(16 * MIB)
NEW = bytearray(OLD)
for place in range(50):
    NEW[1_000 + place * 330_000] ^= 1


class Origin(Files):
    """It answers several ranges of one file as nginx does, and ignores those of the other as S3 does."""

    def do_GET(self) -> None:
        ranges = re.findall(r"(\d+)-(\d+)", self.headers["range"] or "")
        if self.path != "/multipart.iso" or len(ranges) < 2:
            return super().do_GET()
        body = b""
        for first, last in ranges:
            body += f"\r\n--part\r\nContent-Range: bytes {first}-{last}/{len(NEW)}\r\n\r\n".encode()
            body += NEW[int(first) : int(last) + 1]
        fields = self.validators(FILES / name) | {"content-type": "multipart/byteranges; boundary=part"}
        self.reply(206, fields, body + b"\r\n--part--\r\n")


def update(node: str) -> None:
    file = write(new_folder() / name, OLD)
    run(node, ["zsync", f"{SITE}/{name}.zsync"], file.parent)
    assert file.read_bytes() == NEW


serve(ORIGIN_PORT, Origin)
for name in ["multipart.iso", "whole.iso"]:
    subprocess.run(["zsyncmake", "-u", name, write(FILES / name, NEW)], cwd=FILES, check=True)
    first, *later = [cost_of(update, node) for node in NODES]
    # The node leaves one whole response early, and loses what its socket holds then.
    assert 0 < first[f"/{name}"] <= len(NEW) + 8 * MIB, first
    assert all(sent[f"/{name}"] == 0 for sent in later), later
