"""Purges through the clients that other CDNs publish: clients.py VENDOR ADMIN_URL STEP.

The step `named` purges /url, what is tagged `news`, and what begins with /img/; `host` purges the host and `all`
everything. The token is in the variable TOKEN.
"""

import json
import os
import socket
import subprocess
import sys

HOST = "www.example.org"
TOKEN = os.environ["TOKEN"]
# The service's id at the vendor.
OLD_ID = "OLD-ID"

connect = socket.socket.connect


def connect_here(self, address):
    """A client that is pointed wrongly must not reach its vendor."""
    if address[0] not in ("127.0.0.1", "::1"):
        raise PermissionError(f"{address} is not on this machine")
    return connect(self, address)


socket.socket.connect = connect_here


def cloudflare(url, step):
    import cloudflare

    client = cloudflare.Cloudflare(api_token=TOKEN, base_url=f"{url}/client/v4")
    if step == "all":
        client.cache.purge(zone_id=OLD_ID, purge_everything=True)
        return
    if step == "host":
        client.cache.purge(zone_id=OLD_ID, hosts=[HOST])
        return
    [zone] = client.zones.list(name="example.org")
    client.cache.purge(zone_id=zone.id, files=[f"https://{HOST}/url"])
    # The site says `News`: this vendor ignores letter case.
    answer = client.cache.purge(zone_id=zone.id, tags=["news"])
    assert answer.id, answer
    client.cache.invalidate(zone_id=zone.id, prefixes=[f"{HOST}/img/"])
    for zone_id, arguments, error in [
        (zone.id, {"files": ["https://other.example/"]}, cloudflare.BadRequestError),
        ("blog", {"purge_everything": True}, cloudflare.PermissionDeniedError),
    ]:
        try:
            client.cache.purge(zone_id=zone_id, **arguments)
        except error:
            continue
        raise AssertionError(f"{arguments} was not refused")


def fastly(url, step):
    import fastly
    from fastly.api import purge_api

    configuration = fastly.Configuration(host=url)
    configuration.api_token = TOKEN
    with fastly.ApiClient(configuration) as client:
        purge = purge_api.PurgeApi(client)
        if step == "all":
            assert purge.purge_all(service_id=OLD_ID).status == "ok"
            return
        if step == "host":
            assert purge.purge_single_url(cached_url=f"{HOST}/*").id
            return
        assert purge.purge_single_url(cached_url=f"{HOST}/url").id
        assert purge.purge_tag(service_id="shop", surrogate_key="News").id
        answer = purge.bulk_purge_tag(service_id="shop", surrogate_key="images more", fastly_soft_purge=1)
        assert sorted(answer.to_dict()) == ["images", "more"], answer
        try:
            purge.purge_all(service_id="blog")
        except fastly.exceptions.ForbiddenException:
            return
        raise AssertionError("a purge of another service was not refused")


def cloudfront(url, step):
    import boto3

    keys = {"aws_access_key_id": "deploy", "region_name": "us-east-1"}
    client = boto3.client("cloudfront", endpoint_url=url, aws_secret_access_key=TOKEN, **keys)
    paths = ["/*"] if step != "named" else ["/url", "#news", "/img/*"]
    batch = {"Paths": {"Quantity": len(paths), "Items": paths}, "CallerReference": step}
    first = client.create_invalidation(DistributionId="shop", InvalidationBatch=batch)["Invalidation"]
    assert first["InvalidationBatch"] == batch, first
    again = client.create_invalidation(DistributionId="shop", InvalidationBatch=batch)["Invalidation"]
    assert again["Id"] == first["Id"], "the same reference is the same invalidation"
    client.get_waiter("invalidation_completed").wait(DistributionId="shop", Id=first["Id"])
    listed = client.list_invalidations(DistributionId="shop", MaxItems="1")["InvalidationList"]["Items"]
    assert [(item["Id"], item["Status"]) for item in listed] == [(first["Id"], "Completed")], listed
    stranger = boto3.client("cloudfront", endpoint_url=url, aws_secret_access_key="x" * 20, **keys)
    for code, ask in [
        ("SignatureDoesNotMatch", lambda: stranger.list_invalidations(DistributionId="shop")),
        ("NoSuchInvalidation", lambda: client.get_invalidation(DistributionId="shop", Id="I2J0I21PCUYOIK")),
    ]:
        try:
            ask()
        except client.exceptions.ClientError as error:
            assert error.response["Error"]["Code"] == code, error
            continue
        raise AssertionError(f"there was no {code}")


def akamai(url, step):
    import requests
    from akamai.edgegrid import EdgeGridAuth

    session = requests.Session()
    session.auth = EdgeGridAuth("deploy", TOKEN, "any")

    def purge(path, objects, **more):
        return session.post(f"{url}/ccu/v3/{path}", json={"objects": objects, **more})

    if step != "named":
        # This vendor has no prefix call. A URL that ends with `*` matches a prefix.
        purge("delete/url/production", [f"https://{HOST}/*"]).raise_for_status()
        return
    answer = purge("delete/url/production", ["/url"], hostname=HOST)
    assert answer.status_code == 201 and answer.json()["purgeId"], answer.text
    assert purge("invalidate/tag/production", ["News", "images"]).status_code == 201
    refused = purge("delete/url/staging", ["/url"], hostname=HOST)
    assert refused.status_code == 400 and refused.json()["detail"], refused.text
    session.auth = EdgeGridAuth("deploy", "x" * 20, "any")
    assert purge("delete/url/production", ["/url"], hostname=HOST).status_code == 401


def run(command, environment, error=None):
    """Runs a command line that must succeed, or fail with `error`, and returns its output."""
    done = subprocess.run(command, env={**os.environ, **environment}, capture_output=True, text=True, timeout=120)
    is_right = done.returncode != 0 and error in done.stderr if error else done.returncode == 0
    assert is_right, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def aws_cli(url, step):
    def aws(*arguments, service="shop", error=None):
        command = [sys.executable, "-m", "awscli", "--endpoint-url", url, "--region", "us-east-1", "cloudfront"]
        keys = {"AWS_ACCESS_KEY_ID": "deploy", "AWS_SECRET_ACCESS_KEY": TOKEN}
        return run([*command, *arguments, "--distribution-id", service], keys, error)

    if step != "named":
        aws("create-invalidation", "--paths", "/*", service=OLD_ID)
        return
    made = json.loads(aws("create-invalidation", "--paths", "/url", "#news", "/img/*"))["Invalidation"]["Id"]
    aws("wait", "invalidation-completed", "--id", made)
    assert made in aws("list-invalidations")
    aws("create-invalidation", "--paths", "other", error="InvalidArgument")
    aws("create-invalidation", "--paths", "/*", service="blog", error="AccessDenied")


def fastly_cli(url, step):
    def purge(*arguments, error=None):
        command = [os.environ["FASTLY_CLI"], "service", "purge", "--non-interactive", "--quiet", *arguments]
        run(command, {"FASTLY_API_ENDPOINT": url, "FASTLY_ACCOUNT_ENDPOINT": url, "FASTLY_API_TOKEN": TOKEN}, error)

    if step == "all":
        return purge("--all", "--service-id", OLD_ID)
    if step == "host":
        return purge("--url", f"https://{HOST}/*", "--service-id", "shop")
    purge("--url", f"https://{HOST}/url", "--service-id", "shop")
    purge("--key", "News", "--service-name", "shop")
    with open("keys.txt", "w") as keys:
        keys.write("images\nmore\n")
    purge("--file", "keys.txt", "--soft", "--service-id", "shop")
    purge("--all", "--service-id", "blog", error="403")


if __name__ == "__main__":
    vendor, url, step = sys.argv[1:]
    clients = [cloudflare, fastly, cloudfront, akamai, aws_cli, fastly_cli]
    {client.__name__: client for client in clients}[vendor](url, step)
