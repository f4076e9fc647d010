//! The keys of `[functions]`.

use std::path::PathBuf;

use http::Uri;
use ipnet::IpNet;

starling_proto::settings! {
    /// The node runs [functions](functions.md) in worker processes, at least one for each service and language.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// All functions may reach these networks in addition to the servers in their service's
        /// [grant](grants.md). Other services' origins in them stay closed.
        allow_networks: Vec<IpNet> = network().list(),
        /// When a function fetches a URL outside its service, the request goes to this proxy
        /// (`http://host:port`), with the URL's `Host` and `X-Forwarded-Proto`. The proxy then decides what
        /// functions may reach.
        gateway: Option<Uri> = parsed("a URL").rule("it has the form `http://host:port`", is_gateway).optional(),
        /// The requests of functions trust these PEM certificates in addition to those of the system.
        ca_file: Option<PathBuf> = file().optional(),
        /// The workers of a service take this many calls at once, and further ones fail.
        calls_max: usize = number(1..=65_536).default(1024),
        /// The node restarts a worker that uses more memory, or more than the node's
        /// [memory budget](memory.md) has room for.
        worker_bytes_max: u64 = bytes(16 << 20..).default("1GiB"),
        /// This program runs WebAssembly.
        wasm_program: Option<PathBuf> = file().optional().shown("`starling-wasm` beside the node's binary, or in `PATH`"),
        /// Functions run even if the kernel has no seccomp. A fault in an engine then gives a script the node's rights.
        allow_unsandboxed: bool = boolean().default(false),
    }
}

fn is_gateway(url: &Uri) -> bool {
    url.scheme_str() == Some("http") && url.path() == "/"
}
