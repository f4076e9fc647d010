//! The origin behind all servers. It is nginx, because it shares a core with the load generator and must still
//! saturate a server that passes every request on.
//!
//! | path | response |
//! | --- | --- |
//! | `/demo/large?bytes=BYTES`, `/static/BYTES/…` | cacheable for an hour |
//! | `/cors/BYTES/…` | the same, with `Vary: Origin` |
//! | `/account/BYTES/…` | `private, no-store` |
//! | `/esi/…` | the cacheable HTML in that folder; a file named `page` is an ESI template |
//!
//! `BYTES` is 40 KiB, or a power of two up to 8 MiB.

use std::{
    cell::Cell,
    fs,
    io::Write as _,
    net::SocketAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use starling_testbed::origin::pattern;

use crate::{
    client,
    interrupt::Interrupt,
    machine::{Cores, Programs},
    process::Process,
    servers::{free_addr, nginx},
};

/// The seed of the pattern that bodies are made of.
const SEED: u64 = 0;

/// The modification time of all bodies, in Unix seconds. nginx derives the entity tag from it.
const MODIFIED_S: u64 = 1_700_000_000;

/// A running origin.
pub struct Behind {
    addr: SocketAddr,
    /// The requests for the counter, which nginx counts, too.
    polls: Cell<u64>,
    interrupt: Interrupt,
    _process: Process,
}

impl Behind {
    /// Starts it in `dir` on a free port of loopback, and begins to listen for SIGINT and SIGTERM.
    pub fn start(dir: &Path) -> Result<Self> {
        let interrupt = Interrupt::listen()?;
        for bytes in (0..=23).map(|power| 1 << power).chain([40 << 10]) {
            let mut file = fs::File::create(dir.join(bytes.to_string()))?;
            file.write_all(&body(bytes))?;
            file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(MODIFIED_S))?;
        }
        let addr = free_addr()?;
        let http = format!(
            r#"server {{
    listen {addr} backlog=4096;
    root {dir};
    location = /status {{
        stub_status;
    }}
    location = /demo/large {{
        add_header Cache-Control max-age=3600;
        try_files /$arg_bytes =404;
    }}
    location ~ ^/static/(\d+)/ {{
        add_header Cache-Control max-age=3600;
        try_files /$1 =404;
    }}
    location ~ ^/cors/(\d+)/ {{
        add_header Cache-Control max-age=3600;
        add_header Access-Control-Allow-Origin $http_origin;
        add_header Vary Origin;
        try_files /$1 =404;
    }}
    location /esi/ {{
        default_type text/html;
        add_header Cache-Control max-age=3600;
        location ~ /page$ {{
            add_header Cache-Control max-age=3600;
            add_header Surrogate-Control 'content="ESI/1.0"';
        }}
    }}
    location ~ ^/account/(\d+)/ {{
        add_header Cache-Control "private, no-store";
        try_files /$1 =404;
    }}
}}"#,
            dir = dir.display()
        );
        let process = nginx::run(&Programs::find()?.nginx, Cores::choose()?.generator, dir, &http, addr)?;
        Ok(Self { addr, polls: Cell::new(0), interrupt, _process: process })
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// How many requests have reached it: a hit adds none.
    pub fn requests(&self) -> Result<u64> {
        let status = String::from_utf8(client::get(self.addr, "/status")?.body)?;
        self.polls.set(self.polls.get() + 1);
        let total =
            status.lines().nth(2).and_then(|line| line.split_whitespace().nth(2)?.parse::<u64>().ok());
        Ok(total.with_context(|| format!("the origin's status has no count: {status}"))? - self.polls.get())
    }

    /// See [`Interrupt::go_on`].
    pub fn go_on(&self) -> Result<()> {
        self.interrupt.go_on()
    }
}

/// The path of a cacheable resource of this length.
pub fn path(bytes: usize) -> String {
    format!("/demo/large?bytes={bytes}")
}

/// The path of one of many resources of this length, each a cache entry of its own.
pub fn numbered(bytes: usize, number: u64) -> String {
    format!("/demo/large?bytes={bytes}&n={number}")
}

/// The bytes of every resource of this length.
pub fn body(bytes: usize) -> Vec<u8> {
    pattern(SEED, 0, bytes)
}

/// The entity tag of every resource of this length.
pub fn etag(bytes: usize) -> String {
    format!("\"{MODIFIED_S:x}-{bytes:x}\"")
}
