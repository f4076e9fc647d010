"""Gives the service of WordPress five features, and lets browsers visit it."""

from blog import browse, running, starling
from common import ORIGIN_PORT

FILES = {
    "service.toml": f"""
hosts = ["site.test"]
origins = ["http://127.0.0.1:{ORIGIN_PORT}"]
preset = "wordpress"
images = {{}}

[[rules]]
when = 'http.request.uri.path eq "/wp-login.php" and http.request.method eq "POST"'
limit = {{ requests = 3, per = "1h", scope = "mesh" }}

[[rules]]
when = 'http.request.uri.path wildcard "/members/*"'
forward_auth = {{ url = "http://127.0.0.1:{ORIGIN_PORT}/auth.php", copy_headers = ["remote-user"] }}
""",
    # It tries to store every page, those of users too.
    "function.js": """
export default { async fetch(request) {
  const stored = await caches.default.match(request);
  if (stored) return stored;
  const fetched = await fetch(request);
  const response = new Response(fetched.body, fetched);
  response.headers.set('x-function', '1');
  response.headers.set('cache-control', 's-maxage=600');
  await caches.default.put(request, response.clone());
  return response;
} };
""",
    "site/auth.php": """<?php
require __DIR__ . '/wp-load.php';
if (is_user_logged_in()) header('Remote-User: ' . wp_get_current_user()->user_login);
else { http_response_code(403); echo 'Please log in'; }
""",
}

with running(FILES):
    starling("services", "set", "site", "service.toml")
    when = 'http.request.uri.path eq "/scripted/"'
    starling("functions", "set", "cache", "function.js", "--service", "site", "--when", when, "--cpu", "30s")
    browse("wordpress.js")
