"""zsync updates a file that has changed in 50 places. It asks for 20 ranges at a time, and takes no 200 for them."""

import subprocess

from common import FILES, MIB, ORIGIN_PORT, SITE, at_each_node, new_folder, noise, run, serve, write

OLD = noise(16 * MIB)
NEW = bytearray(OLD)
for place in range(50):
    NEW[1_000 + place * 330_000] ^= 1


def update(node: str) -> None:
    file = write(new_folder() / "disk.iso", OLD)
    run(node, ["zsync", f"{SITE}/disk.iso.zsync"], file.parent)
    assert file.read_bytes() == NEW


subprocess.run(["zsyncmake", "-u", "disk.iso", write(FILES / "disk.iso", NEW)], cwd=FILES, check=True)
serve(ORIGIN_PORT)
at_each_node(update, len(NEW))
