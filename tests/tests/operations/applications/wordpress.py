"""Installs WordPress with MariaDB, gives its service five features, and lets browsers visit it."""

import json
import os
import shutil
import subprocess

from common import HOME, NODES, ORIGIN_PORT, SITE, TOOLS, serving, until

ROOT, SOCKET = HOME / "site", HOME / "mariadb.sock"
ADMIN = os.environ["ADMIN"]
PASSWORD = "a password of the test"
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
    "site/wp-config.php": f"""<?php
const DB_NAME = 'site', DB_USER = 'site', DB_PASSWORD = '', DB_HOST = 'localhost:{SOCKET}';
const WP_HOME = '{SITE}', WP_SITEURL = '{SITE}', WP_DEFAULT_THEME = 'twentytwentyone', DISABLE_WP_CRON = true;
$table_prefix = 'wp_';
// WordPress sends neither requests nor mail.
$wp_filter['pre_http_request'][10][] = ['function' => fn() => new WP_Error('offline'), 'accepted_args' => 0];
function wp_mail() {{}}
require ABSPATH . 'wp-settings.php';
""",
    "site/auth.php": """<?php
require __DIR__ . '/wp-load.php';
if (is_user_logged_in()) header('Remote-User: ' . wp_get_current_user()->user_login);
else { http_response_code(403); echo 'Please log in'; }
""",
    "install.php": f"""<?php
(new mysqli('localhost', 'site', '', '', 0, '{SOCKET}'))->query('CREATE DATABASE site');
const WP_INSTALLING = true;
require 'site/wp-load.php';
require 'site/wp-admin/includes/upgrade.php';
wp_install('Birds', 'admin', 'admin@site.test', false, '', '{PASSWORD}');
update_option('show_avatars', 0);
$wp_rewrite->set_permalink_structure('/%postname%/');
delete_option('rewrite_rules');
foreach (['alice', 'bobby'] as $name) wp_create_user($name, '{PASSWORD}');
$logo = '<img id="logo" src="/cdn-cgi/image/width=40/wp-includes/images/w-logo-blue.png">';
foreach (['birds' => $logo, 'scripted' => 'By a function', 'members' => 'For members only'] as $title => $text)
    wp_insert_post(['post_type' => 'page', 'post_status' => 'publish', 'post_title' => $title, 'post_content' => $text]);
""",
}


def run(*command, cwd=HOME) -> None:
    subprocess.run(command, cwd=cwd, check=True)


shutil.copytree(TOOLS / "wordpress/site", ROOT, symlinks=True)
shutil.copytree(TOOLS / "wordpress/themes", ROOT / "wp-content/themes", dirs_exist_ok=True)
for name, text in FILES.items():
    (HOME / name).write_text(text)
run(os.environ["STARLING"], "services", "set", "site", "service.toml", "--admin", ADMIN)
options = ["--service", "site", "--when", 'http.request.uri.path eq "/scripted/"', "--cpu", "30s", "--admin", ADMIN]
run(os.environ["STARLING"], "functions", "set", "cache", "function.js", *options)

(HOME / "data").mkdir()
options = [f"--datadir={HOME}/data", f"--socket={SOCKET}", f"--user={os.getuid()}", "--skip-networking", "--skip-grant-tables"]
database = subprocess.Popen([shutil.which("mariadbd") or "/usr/sbin/mariadbd", "--no-defaults", *options])
try:
    until("MariaDB listens", SOCKET.exists)
    run("php", "install.php")
    with serving(["php", "-q", "-S", f"127.0.0.1:{ORIGIN_PORT}", "-t", ROOT], env=os.environ | {"PHP_CLI_SERVER_WORKERS": "4"}):
        os.environ["CHROMIUM"] = shutil.which(os.environ.get("CHROMIUM", "chromium"))
        given = {"nodes": NODES, "admin": ADMIN, "password": PASSWORD}
        run("node", "test/wordpress.js", json.dumps(given), cwd=TOOLS.parents[1] / "node/dashboard")
finally:
    database.kill()
    database.wait()
