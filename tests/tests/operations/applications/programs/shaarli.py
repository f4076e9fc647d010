"""Debian's Shaarli has public bookmarks and private ones. It knows one account, so both users log in as its owner."""

import base64
import hashlib
import json
import re
import zlib

from lab import HOST, TOOLS, Site, Visitor, form_fields

from ._php import serve_php

SERVICE = 'preset = "auto"'
# Shaarli's guide gives these files the longest lifetime.
NGINX = r"""
location ~* \.(ico|css|js|gif|jpe?g|png|ttf|woff2?)$ { proxy_pass http://origin; proxy_cache_valid 200 30d; }
location / { proxy_pass http://origin; proxy_cache off; }
"""
MASKS = []

PASSWORD = "a-password-of-the-test"
SETTINGS = {
    "credentials": {"login": "owner", "salt": "salt", "hash": hashlib.sha1(f"{PASSWORD}ownersalt".encode()).hexdigest()},
    "general": {"title": "Birds", "timezone": "UTC"},
    "thumbnails": {"mode": "none"},
    "updates": {"check_updates": False},
}
BOOKMARKS = """<!DOCTYPE NETSCAPE-Bookmark-file-1>
<DL><p>
<DT><A HREF="https://site.test/atlas" ADD_DATE="1700000000" PRIVATE="0" TAGS="birds">The atlas</A>
<DT><A HREF="https://site.test/wages" ADD_DATE="1700000100" PRIVATE="1" TAGS="payroll">The wages</A>
</DL><p>
"""
EMPTY_STORE = base64.b64encode(zlib.compress(b"a:0:{}", wbits=-15)).decode()
LISTS = ["/", "/feed/atom", "/tags/cloud"]


def install(site: Site) -> None:
    site.run("cp", "-a", TOOLS / "shaarli", "www")
    # Debian writes the places of its own instance into the code.
    places = f"s,/usr/share/shaarli,{site.home}/www,; s,/var/(lib|cache)/shaarli,{site.home},"
    site.run("sed", "-Ei", places, "www/index.php", "www/init.php", "www/application/config/ConfigManager.php")
    site.run("mkdir", "cache", "pagecache", "sessions", "tmp")
    site.write({
        "data/config.json.php": f"<?php /*{json.dumps(SETTINGS)}*/ ?>",
        # Without a store, Shaarli adds examples whose addresses depend on the time.
        "data/datastore.php": f"<?php /* {EMPTY_STORE} */ ?>",
        # PHP's own server names itself by its address, which would become the domain of the session's cookie.
        "name.php": f"<?php $_SERVER['SERVER_NAME'] = '{HOST}'; $_SERVER['SERVER_PORT'] = 443;",
        "php/site.ini": f"auto_prepend_file = {site.home}/name.php\nsession.save_path = {site.home}/sessions\n",
    })


def start(site: Site) -> None:
    serve_php(site, env={"PHP_INI_SCAN_DIR": f":{site.home}/php"})


def submit(user: Visitor, page: str, marker: str, fields: dict, action: str | None = None, **options) -> str:
    hidden = form_fields(user.get(page, expect=200), marker)
    return user.post(action or page, data=hidden | fields, expect=200, **options).text


def play(site: Site, alice: Visitor, bob: Visitor, guest: Visitor) -> None:
    for visitor in [alice, bob, guest] * 3:
        visitor.open("/", expect=200)
    for user in [alice, bob]:
        submit(user, "/login", 'name="loginform"', {"login": "owner", "password": PASSWORD, "returnurl": "/"})

    submit(alice, "/admin/import", "uploadform", {"privacy": "default"}, files={"filetoupload": ("bookmarks.html", BOOKMARKS)})
    wages, atlas = dict.fromkeys(re.findall(r'href="(/shaare/[\w-]{6})"', alice.get("/", expect=200).text))
    for visitor in [alice, bob, guest] * 3:
        # Shaarli refuses a private bookmark with the status 200.
        for target in [wages, *LISTS]:
            assert ("payroll" in visitor.get(target, expect=200).text) == (visitor is not guest)
        visitor.open(atlas, expect=200)
        visitor.get("/admin/export", follow=False, expect=302 if visitor is guest else 200)
    assert "The wages" in submit(bob, "/admin/export", "exportform", {"selection": "all"})

    bookmark = {"lf_url": "https://site.test/atlas", "lf_title": "The swifts are back", "lf_description": "", "lf_tags": "swifts", "returnurl": "/"}
    submit(bob, "/admin/shaare/0", 'name="linkform"', bookmark, "/admin/shaare")
    for target in [atlas, *LISTS] * 3:
        assert "swifts" in guest.get(target, expect=200).text

    submit(alice, "/admin/shaare/0", 'name="linkform"', bookmark | {"lf_private": "on"}, "/admin/shaare")
    bob.get("/admin/logout", expect=200)
    for _ in range(3):
        assert "swifts" not in guest.get(atlas).text
        assert "payroll" not in bob.get(wages).text
        bob.post("/admin/export", data={"selection": "all"}, follow=False, expect=302)
