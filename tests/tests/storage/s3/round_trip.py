"""round_trip.py CLIENT BYTES: uploads, lists, copies, downloads and deletes files of up to BYTES with one client."""

import filecmp
import os
import subprocess
import sys
import time
from pathlib import Path

ENDPOINT = os.environ["ENDPOINT"]
KEY, SECRET = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    # A warning means that the client retried or fell back to another way.
    assert done.returncode == 0 and not done.stderr, done
    return done.stdout.splitlines()


def files(folder):
    return {str(path.relative_to(folder)): path.stat().st_size for path in Path(folder).rglob("*") if path.is_file()}


def listing(lines):
    """Reads lines of `DATE TIME SIZE KEY`."""
    rows = (line.split(None, 3) for line in lines)
    return {key.removeprefix("s3://site/"): int(size) for _, _, size, key in rows}


class Boto3:
    def __init__(self):
        import boto3

        self.bucket = boto3.resource("s3", endpoint_url=ENDPOINT).Bucket("site")

    def upload(self):
        for name in files("up"):
            self.bucket.upload_file(f"up/{name}", f"a/{name}")

    def copy(self):
        for name in files("up"):
            self.bucket.copy({"Bucket": "site", "Key": f"a/{name}"}, f"b/{name}")

    def delete(self):
        self.bucket.objects.filter(Prefix="a/").delete()

    def download(self):
        for name in files("up"):
            Path("down", name).parent.mkdir(exist_ok=True)
            self.bucket.download_file(f"b/{name}", f"down/{name}")

    def list(self):
        return {entry.key: entry.size for entry in self.bucket.objects.all()}


class Aws:
    command = ["aws", "--endpoint-url", ENDPOINT, "s3"]

    def upload(self):
        run(*self.command, "sync", "up/", "s3://site/a/")

    def copy(self):
        run(*self.command, "cp", "--recursive", "s3://site/a/", "s3://site/b/")

    def delete(self):
        run(*self.command, "rm", "--recursive", "s3://site/a/")

    def download(self):
        run(*self.command, "sync", "s3://site/b/", "down/")

    def list(self):
        return listing(run(*self.command, "ls", "--recursive", "s3://site"))


class S3cmd(Aws):
    host = ENDPOINT.removeprefix("http://")
    command = ["s3cmd", "--no-ssl", f"--host={host}", f"--host-bucket={host}", "--no-mime-magic"]
    command += [f"--access_key={KEY}", f"--secret_key={SECRET}"]


class Rclone:
    command = ["rclone", "--config=/dev/null", "--retries=1", "--s3-provider=Other", f"--s3-endpoint={ENDPOINT}"]
    command += [f"--s3-access-key-id={KEY}", f"--s3-secret-access-key={SECRET}", "--s3-upload-cutoff=10M"]

    def upload(self):
        run(*self.command, "sync", "up", ":s3:site/a")

    def copy(self):
        run(*self.command, "copy", ":s3:site/a", ":s3:site/b")

    def delete(self):
        run(*self.command, "purge", ":s3:site/a")

    def download(self):
        run(*self.command, "copy", ":s3:site/b", "down")

    def list(self):
        rows = (line.split(None, 1) for line in run(*self.command, "ls", ":s3:site"))
        return {key: int(size) for size, key in rows}


def main(client, largest):
    os.chdir(Path.home())
    sizes = {"empty": 0, "index.html": 1, "dir/a b+c&d=é%20(1)~.txt": 70_000, "film": largest}
    os.makedirs("up/dir")
    os.mkdir("down")
    noise = os.urandom(999_992)
    for name, size in sizes.items():
        with open(f"up/{name}", "wb") as file:
            while file.tell() < size:
                file.write(os.urandom(8) + noise)
            file.truncate(size)
    for step in [client.upload, client.copy, client.delete, client.download]:
        began = time.monotonic()
        step()
        print(f"{step.__name__}: {time.monotonic() - began:.1f} s", flush=True)
    listed = client.list()
    assert listed == {f"b/{name}": size for name, size in sizes.items()}, listed
    for name in sizes:
        assert filecmp.cmp(f"up/{name}", f"down/{name}", shallow=False), name


main(globals()[sys.argv[1]](), int(sys.argv[2]))
