"""Installs and runs WordPress with MariaDB, and lets browsers visit it."""

import contextlib
import json
import os
import shutil
import subprocess

from common import HOME, NODES, ORIGIN_PORT, SITE, TOOLS, serving, until

ROOT, SOCKET = HOME / "site", HOME / "mariadb.sock"
ADMIN = os.environ["ADMIN"]
PASSWORD = "a password of the test"
FILES = {
    "site/wp-config.php": f"""<?php
const DB_NAME = 'site', DB_USER = 'site', DB_PASSWORD = '', DB_HOST = 'localhost:{SOCKET}';
const WP_HOME = '{SITE}', WP_SITEURL = '{SITE}', WP_DEFAULT_THEME = 'twentytwentyone', DISABLE_WP_CRON = true;
$table_prefix = 'wp_';
// Otherwise two first logins race to make these, and one of them loses its session.
foreach (['AUTH', 'LOGGED_IN', 'NONCE'] as $use) foreach (['_KEY', '_SALT'] as $kind) define($use . $kind, md5($use . $kind));
// WordPress sends neither requests nor mail.
$wp_filter['pre_http_request'][10][] = ['function' => fn() => new WP_Error('offline'), 'accepted_args' => 0];
function wp_mail() {{}}
require ABSPATH . 'wp-settings.php';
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


def starling(*arguments: str) -> None:
    run(os.environ["STARLING"], *arguments, "--admin", ADMIN)


def browse(script: str) -> None:
    os.environ["CHROMIUM"] = shutil.which(os.environ.get("CHROMIUM", "chromium"))
    given = {"nodes": NODES, "admin": ADMIN, "password": PASSWORD}
    run("node", f"test/{script}", json.dumps(given), cwd=TOOLS.parents[1] / "node/dashboard")


@contextlib.contextmanager
def running(files: dict[str, str]):
    shutil.copytree(TOOLS / "wordpress/site", ROOT, symlinks=True)
    shutil.copytree(TOOLS / "wordpress/themes", ROOT / "wp-content/themes", dirs_exist_ok=True)
    (HOME / "javascript").symlink_to(TOOLS / "wordpress/javascript")
    for name, text in (FILES | files).items():
        (HOME / name).write_text(text)
    (HOME / "data").mkdir()
    options = [f"--datadir={HOME}/data", f"--socket={SOCKET}", f"--user={os.getuid()}", "--skip-networking", "--skip-grant-tables"]
    database = subprocess.Popen([shutil.which("mariadbd") or "/usr/sbin/mariadbd", "--no-defaults", *options])
    try:
        until("MariaDB listens", SOCKET.exists)
        run("php", "install.php")
        with serving(["php", "-q", "-S", f"127.0.0.1:{ORIGIN_PORT}", "-t", ROOT], env=os.environ | {"PHP_CLI_SERVER_WORKERS": "4"}):
            yield
    finally:
        database.kill()
        database.wait()
