//! HAProxy with its memory cache. The cache is preallocated, so memory per object cannot be measured.

use std::{path::Path, process::Command};

use anyhow::Result;

use super::{Listening, Setup, free_addr, wait_until_listening};
use crate::{cases::RESPONSE_HEADER, process::Process};

pub(super) fn start(program: &Path, setup: &Setup, dir: &Path) -> Result<Listening> {
    let (http, https) = (free_addr()?, free_addr()?);
    // Certificate and key are one file there.
    let pair = dir.join("pair.pem");
    let parts = [std::fs::read(&setup.identity.cert_file)?, std::fs::read(&setup.identity.key_file)?];
    std::fs::write(&pair, parts.concat())?;
    // An object of 1 KiB takes two blocks of that size.
    let megabytes = (64 + setup.objects / 480).min(4095);
    let log = if setup.access_log { "  log stdout format raw local0\n  option httplog\n" } else { "" };
    let proxy = match setup.trusts_proxy {
        true => "http-request set-src hdr_ip(x-forwarded-for,-1) if { src 127.0.0.1 }",
        false => "",
    };
    let limit = match setup.has_limit {
        true => {
            "stick-table type ip size 512k expire 2s store http_req_rate(1s)
  http-request track-sc0 src
  http-request deny deny_status 429 if { sc_http_req_rate(0) gt 1000000 }"
        }
        false => "",
    };
    let (name, value) = RESPONSE_HEADER;
    // A lifetime can be changed only by rewriting the origin's header. wrk would wait for the body of a 304
    // that states a length.
    let rules = match setup.has_rules {
        true => &format!(
            "http-after-response set-header {name} {value}
  http-after-response del-header content-length if {{ status 304 }}
  use_backend pass if {{ path_beg /api/ }} || {{ req.fhdr(cookie) -m reg '(^|; )session' }}
  use_backend static if {{ path_beg /static/ }}"
        ),
        false => "",
    };
    let config = dir.join("haproxy.cfg");
    let text = format!(
        "global
  nbthread 1
  maxconn 6000
  tune.bufsize {buffer}
defaults
  mode http
  http-reuse always
  timeout client 60s
  timeout server 60s
  timeout connect 5s
{log}
cache objects
  total-max-size {megabytes}
  max-object-size 16000000
  max-age 604800
frontend clients
  bind {http}
  bind {https} ssl crt {pair} ssl-min-ver TLSv1.3 alpn h2,http/1.1
  {proxy}
  {limit}
  {rules}
  default_backend origin
backend origin
  http-request cache-use objects
  http-response cache-store objects
  server origin {origin}
backend static
  http-request cache-use objects
  http-response set-header cache-control max-age=604800
  http-response cache-store objects
  server origin {origin}
backend pass
  server origin {origin}
",
        buffer = if setup.object_bytes > 8 << 10 { 128 << 10 } else { 16 << 10 },
        pair = pair.display(),
        origin = setup.origin
    );
    std::fs::write(&config, text)?;
    let mut command = Command::new(program);
    command.arg("-db").arg("-f").arg(&config);
    let mut process = Process::start("haproxy", setup.cores.server, &command, dir)?;
    wait_until_listening(&mut process, http)?;
    Ok(Listening { process, http, https: Some(https) })
}
