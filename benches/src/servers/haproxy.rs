//! HAProxy with its memory cache. The cache is preallocated, so memory per object cannot be measured.

use std::{path::Path, process::Command};

use anyhow::Result;

use super::{Listening, Setup, free_addr, wait_until_listening};
use crate::process::Process;

pub(super) fn start(setup: &Setup, dir: &Path) -> Result<Listening> {
    let (http, https) = (free_addr()?, free_addr()?);
    // Certificate and key are one file there.
    let pair = dir.join("pair.pem");
    let parts = [std::fs::read(&setup.identity.cert_file)?, std::fs::read(&setup.identity.key_file)?];
    std::fs::write(&pair, parts.concat())?;
    // An object of 1 KiB takes two blocks of that size.
    let megabytes = (64 + setup.objects / 480).min(4095);
    let log = if setup.access_log { "  log stdout format raw local0\n  option httplog\n" } else { "" };
    let config = dir.join("haproxy.cfg");
    std::fs::write(
        &config,
        format!(
            "global\n  nbthread 1\n  maxconn 4096\n  tune.bufsize 131072\n\
             defaults\n  mode http\n  timeout client 60s\n  timeout server 60s\n  timeout connect 5s\n{log}\
             cache objects\n  total-max-size {megabytes}\n  max-object-size 16000000\n  max-age 86400\n\
             frontend clients\n  bind {http}\n  bind {https} ssl crt {} ssl-min-ver TLSv1.3 alpn h2,http/1.1\n  \
             http-request cache-use objects\n  http-response cache-store objects\n  default_backend origin\n\
             backend origin\n  server origin {}\n",
            pair.display(),
            setup.origin
        ),
    )?;
    let mut command = Command::new(&setup.programs.haproxy);
    command.arg("-db").arg("-f").arg(&config);
    let mut process = Process::start("haproxy", setup.cores.server, &command, dir)?;
    wait_until_listening(&mut process, http)?;
    Ok(Listening { process, http, https: Some(https) })
}
