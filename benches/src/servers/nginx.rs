//! nginx with `proxy_cache`: objects are files, which the kernel keeps in the page cache.
//!
//! `sendfile` is on for bodies of 1 MiB and more: large output buffers take less CPU for shorter ones, and `tcp_nopush` waits
//! for delayed acknowledgements on loopback, where a segment holds 64 KiB.

use std::{net::SocketAddr, path::Path, process::Command};

use anyhow::Result;

use super::{Listening, Setup, free_addr, wait_until_listening};
use crate::{cases::RESPONSE_HEADER, process::Process};

pub(super) fn start(program: &Path, setup: &Setup, dir: &Path) -> Result<Listening> {
    let (http, https) = (free_addr()?, free_addr()?);
    let quic = if has_http3(program) { &format!("listen {https} quic; quic_gso on;") } else { "" };
    let listen = format!("listen {http} backlog=4096; listen {https} ssl http2 backlog=4096; {quic}");
    let process = run(program, setup.cores.server, dir, &proxy(setup, dir, &listen), http)?;
    Ok(Listening { process, http, https: Some(https) })
}

pub fn has_http3(program: &Path) -> bool {
    let built = Command::new(program).arg("-V").output();
    built.is_ok_and(|built| String::from_utf8_lossy(&built.stderr).contains("http_v3_module"))
}

/// Starts nginx with these directives in its `http` block, and waits until it listens on `addr`.
pub fn run(program: &Path, core: usize, dir: &Path, http: &str, addr: SocketAddr) -> Result<Process> {
    let config = dir.join("nginx.conf");
    std::fs::write(&config, text(dir, http))?;
    let mut command = Command::new(program);
    command.arg("-p").arg(dir).arg("-c").arg(&config).arg("-e").arg(dir.join("error.log"));
    let mut process = Process::start("nginx", core, &command, dir)?;
    wait_until_listening(&mut process, addr)?;
    Ok(process)
}

pub(crate) fn text(dir: &Path, http: &str) -> String {
    // A master that is root would give its worker to another user, who cannot read a private directory.
    let user = if is_root() { "user root;" } else { "" };
    let dir = dir.display();
    format!(
        r#"{user}
daemon off;
worker_processes 1;
worker_rlimit_nofile 16384;
pid {dir}/nginx.pid;
events {{
    worker_connections 16384;
    multi_accept on;
}}
http {{
    access_log off;
    default_type application/octet-stream;
    server_tokens off;
    output_buffers 1 256k;
    keepalive_timeout 75s;
    keepalive_requests 1000000000;
    open_file_cache max=4000 inactive=10m;
    open_file_cache_valid 10m;
    client_body_temp_path {dir}/client_body;
    proxy_temp_path {dir}/proxy;
    fastcgi_temp_path {dir}/fastcgi;
    uwsgi_temp_path {dir}/uwsgi;
    scgi_temp_path {dir}/scgi;
    {http}
}}
"#
    )
}

fn proxy(setup: &Setup, dir: &Path, listen: &str) -> String {
    let dir = dir.display();
    let access_log =
        if setup.access_log { format!("{dir}/access.log combined buffer=64k") } else { "off".to_owned() };
    let (name, value) = RESPONSE_HEADER;
    // The site has no `proxy_cache_lock`, which would make requests for uncacheable pages wait for each other.
    let locations = match setup.has_rules {
        true => &format!(
            r#"add_header {name} {value} always;
        proxy_cache_bypass $has_session;
        proxy_no_cache $has_session;
        location /api/ {{
            proxy_cache off;
            proxy_pass http://origin;
        }}
        location /static/ {{
            proxy_ignore_headers Cache-Control Expires;
            proxy_cache_valid 200 7d;
            proxy_pass http://origin;
        }}
        location / {{
            proxy_pass http://origin;
        }}"#
        ),
        false => {
            r#"location / {
            proxy_pass http://origin;
            proxy_cache_lock on;
        }"#
        }
    };
    let front = format!("{listen} access_log {access_log};");
    let (router, listen) = match setup.caches.first() {
        Some(own) => (router(&front, &setup.caches), format!("listen {own} ssl backlog=4096;")),
        None => (String::new(), front),
    };
    format!(
        r#"proxy_cache_path {dir}/cache levels=2 keys_zone=objects:512m inactive=1d use_temp_path=off;
    ssl_certificate {cert};
    ssl_certificate_key {key};
    ssl_protocols TLSv1.3;
    map $http_cookie $has_session {{
        "~(^|; )session" 1;
    }}
    limit_req_zone $binary_remote_addr zone=clients:16m rate=1000000r/s;
    upstream origin {{
        server {origin};
        keepalive 64;
        keepalive_requests 1000000000;
    }}
    sendfile {sendfile};
    proxy_buffer_size {buffer};
    proxy_buffers 8 {buffer};
    proxy_max_temp_file_size 0;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    {router}
    server {{
        {listen}
        proxy_cache objects;
        add_header X-Cache $upstream_cache_status;
        {real_ip}
        {limit}
        {locations}
    }}"#,
        sendfile = if setup.object_bytes >= 1 << 20 { "on" } else { "off" },
        buffer = if setup.object_bytes > 4 << 10 { "64k" } else { "8k" },
        limit = if setup.has_limit { "limit_req zone=clients burst=1000000 nodelay;" } else { "" },
        cert = setup.identity.cert_file.display(),
        key = setup.identity.key_file.display(),
        origin = setup.origin,
        real_ip = if setup.trusts_proxy {
            "set_real_ip_from 127.0.0.1; real_ip_header X-Forwarded-For;"
        } else {
            ""
        },
    )
}

/// The server that takes a PoP's requests, and sends each over TLS to the cache that owns its URL.
fn router(front: &str, caches: &[SocketAddr]) -> String {
    let servers: Vec<_> = caches.iter().map(|cache| format!("server {cache};")).collect();
    format!(
        "upstream caches {{
        hash $request_uri consistent;
        {servers}
        keepalive 192;
        keepalive_requests 1000000000;
    }}
    server {{
        {front}
        location / {{
            proxy_ssl_protocols TLSv1.3;
            proxy_pass https://caches;
        }}
    }}",
        servers = servers.concat()
    )
}

pub fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}
