"""An author publishes behind the preset and a blocking firewall without exclusions. Visitors comment, and follow campaigns."""

import os

from blog import browse, running, starling
from common import NODES, ORIGIN_PORT, SITE, Visitor, until

SERVICE = f"""
hosts = ["site.test"]
origins = ["http://127.0.0.1:{ORIGIN_PORT}"]
preset = "wordpress"
waf = {{ rules = "crs", mode = "block" }}
"""
INJECTIONS = ["1' or '1'='1", "<script>alert(1)</script>"]

with running({"service.toml": SERVICE}):
    starling("waf", "rules", "set", "crs", os.environ["CRS"])
    starling("services", "set", "site", "service.toml")
    for node in NODES:
        until(f"{node} blocks", lambda: Visitor().get(node, "/", params={"s": INJECTIONS[0]}).status_code == 403)
    browse("publishing.js")

    for text, status in [*((text, 403) for text in INJECTIONS), ("Thank you for the bread.", 302)]:
        form = {"comment": text, "author": "Carol", "email": "carol@site.test", "comment_post_ID": "1"}
        response = Visitor().send(NODES[1], "POST", "/wp-comments-post.php", data=form, allow_redirects=False)
        assert (response.status_code, "detail=waf" in response.headers["cache-status"]) == (status, status == 403), text

    for start in ["/hello-world?", "/?p=1&"]:
        for node, campaign in zip(2 * NODES, ["utm_source=news", "gclid=1&utm_id=a%20b", "", "fbclid=2", "", "utm_source=mail"]):
            location = Visitor().get(node, (start + campaign).rstrip("?&"), allow_redirects=False).headers["location"]
            assert location.removeprefix(SITE) == f"/hello-world/?{campaign}".rstrip("?"), (start, campaign, location)
