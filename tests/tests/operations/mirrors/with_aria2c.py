"""aria2c loads a cold file over eight connections."""

from common import FILES, MIB, ORIGIN_PORT, SITE, at_each_node, new_folder, noise, run, serve, write

DATA = noise(100 * MIB)


def download(node: str) -> None:
    file = new_folder() / "disk.iso"
    run(node, ["aria2c", "--no-conf", "--max-tries=1", "-x8", "-s8", "-k5M", f"{SITE}/disk.iso"], file.parent)
    assert file.read_bytes() == DATA
    file.unlink()


write(FILES / "disk.iso", DATA)
serve(ORIGIN_PORT)
at_each_node(download, len(DATA))
