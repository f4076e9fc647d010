"""pip installs from an index that names PyPI's host for its files: one project as JSON, and its dependency as HTML."""

import gzip
import hashlib
import json
import sys
import zipfile

from common import FILES, MIB, ORIGIN_PORT, SITE, STORAGE_PORT, Files, at_each_node, new_folder, noise, run, serve, write

DATA = noise(6 * MIB)


def wheel(name: str, more: str) -> dict:
    file = write(FILES / f"packages/ab/cd/{name}-1-py3-none-any.whl", b"")
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr(f"{name}/data", DATA)
        archive.writestr(f"{name}-1.dist-info/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n{more}")
        archive.writestr(f"{name}-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{name}-1.dist-info/RECORD", "")
    url = f"https://files.pythonhosted.org/{file.relative_to(FILES)}"
    return {"filename": file.name, "url": url, "hashes": {"sha256": hashlib.sha256(file.read_bytes()).hexdigest()}}


PAGES = {
    "/simple/one/": ("json", json.dumps({"meta": {"api-version": "1.0"}, "files": [wheel("one", "Requires-Dist: two\n")]})),
    "/simple/two/": ("html", '<!DOCTYPE html><a href="{url}#sha256={hashes[sha256]}">{filename}</a>'.format(**wheel("two", ""))),
}


class Index(Files):
    def do_GET(self) -> None:
        kind, page = PAGES[self.path]
        fields = {"content-type": f"application/vnd.pypi.simple.v1+{kind}", "content-encoding": "gzip", "etag": '"1"'}
        fields |= {"cache-control": "max-age=600, public", "vary": "Accept, Accept-Encoding"}
        self.reply(200, fields, gzip.compress(page.encode()))


def install(node: str) -> None:
    folder, pip = new_folder(), [sys.executable, "-m", "pip", "--no-cache-dir", "--disable-pip-version-check", "--retries=0"]
    index = ["--index-url", f"{SITE}/simple/", "--trusted-host", "site.test"]
    run(node, [*pip, "install", *index, "--target", folder, "one"], PIP_CONFIG_FILE="/dev/null")
    assert (folder / "one/data").read_bytes() == (folder / "two/data").read_bytes() == DATA


serve(ORIGIN_PORT, Index)
serve(STORAGE_PORT)
at_each_node(install, 2 * len(DATA))
