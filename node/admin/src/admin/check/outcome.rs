//! How the visit of a URL ended, what that means, and what mends it.

use serde::{Deserialize, Serialize};
use starling_api::check::CheckState::{self, Failed, Passed, Unchecked, Waiting, Warning};
use starling_base::text::without_error_numbers;

/// The codes of a node that gets no response from the origin.
pub(super) const ORIGIN_FAILURES: [&str; 9] = [
    "connect",
    "connect-timeout",
    "circuit-open",
    "no-origin",
    "tls",
    "reset",
    "bad-response",
    "head-timeout",
    "timeout",
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub state: CheckState,
    /// A row of [`Self::advice`], or a `detail` of `Cache-Status`.
    pub code: String,
    /// That of the last response.
    pub status: Option<u16>,
    /// What stands for `{}` in the text, such as a port.
    pub subject: String,
    /// The redirects, the rule and the error. They may quote a configuration or another server.
    pub detail: Vec<String>,
    /// What is wrong with the connector that `subject` names. The node that reports the check finds that out.
    #[serde(skip)]
    pub connector: Option<ConnectorFault>,
}

/// Why the nodes get no connection to an origin behind a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectorFault {
    Unknown,
    OtherService,
    Away,
    Scheme,
    Server,
    Unexplained,
}

impl ConnectorFault {
    fn advice(self) -> (&'static str, &'static str) {
        match self {
            Self::Unknown => (
                "the connector {} is revoked, or was never created",
                "create it with `starling connectors create`, or correct its name in `origins`",
            ),
            Self::OtherService => (
                "the connector {} was not created for this service",
                "create one with `starling connectors create NAME --service SERVICE`, and name that in `origins`",
            ),
            Self::Away => (
                "the connector {} is not connected",
                "run `starling connect` beside the origin, and read its log",
            ),
            Self::Scheme => (
                "the scheme of the origin does not suit the connector {}",
                "correct the scheme in `origins`, or the connector's `--to`",
            ),
            Self::Server => (
                "the connector {} cannot reach its server",
                "start that server, or correct the connector's `--to`",
            ),
            Self::Unexplained => (
                "the node cannot reach the origin through the connector {} ({code})",
                "`starling connectors` and `starling doctor` show the cause",
            ),
        }
    }
}

impl Outcome {
    pub fn new(state: CheckState, code: &str, subject: impl ToString) -> Self {
        Self {
            state,
            code: code.to_owned(),
            status: None,
            subject: subject.to_string(),
            detail: Vec::new(),
            connector: None,
        }
    }

    pub fn because(mut self, detail: impl ToString) -> Self {
        self.detail.push(without_error_numbers(&detail.to_string()));
        self
    }

    /// Judges a response that is no redirect, by its status and the reason that the node gives.
    pub fn of_response(status: u16, reason: &str) -> Self {
        let state = match (status, reason) {
            (..400, _) => Passed,
            (_, "certificate-awaited") => Waiting,
            (410, _) | (_, "maintenance" | "overloaded") => Warning,
            (421 | 500.., _) | (_, "rule-for-all") => Failed,
            _ => Warning,
        };
        Self { status: Some(status), ..Self::new(state, reason, "") }
    }

    pub fn is_page(&self) -> bool {
        self.works() && self.status.is_some_and(|status| status < 300) && !self.ends_at_node()
    }

    pub fn works(&self) -> bool {
        matches!(self.state, Passed | Warning) && self.status.is_some()
    }

    /// Whether the request was not meant to go further than the node.
    pub fn ends_at_node(&self) -> bool {
        matches!(&*self.code, "reached" | "origin-suspect")
    }

    /// Whether the network between the two nodes may be the cause.
    pub fn is_unreachable(&self) -> bool {
        matches!(&*self.code, "port-closed" | "port-silent" | "connection-lost" | "other-server")
    }

    pub fn is_origin_failure(&self) -> bool {
        ORIGIN_FAILURES.contains(&&*self.code)
    }

    pub fn lacks_origin_connection(&self) -> bool {
        matches!(&*self.code, "connect" | "connect-timeout" | "circuit-open" | "no-origin")
    }

    pub fn needs_second_opinion(&self) -> bool {
        self.is_unreachable() || self.state == Unchecked
    }

    pub fn text(&self) -> String {
        let text = self.advice().0.replace("{}", &self.subject).replace("{code}", &self.code);
        text.replace("{status}", &self.status.unwrap_or_default().to_string())
    }

    pub fn remedy(&self) -> Option<&'static str> {
        (self.state != Passed).then(|| self.advice().1)
    }

    pub fn details(&self) -> Option<String> {
        (!self.detail.is_empty()).then(|| self.detail.join("; "))
    }

    fn advice(&self) -> (&'static str, &'static str) {
        const LISTEN: &str = "set `node.http` to \":80\" and `node.https` to \":443\", and restart the node";
        const OPEN: &str = "open the port in the node's firewall, or correct `node.public_addresses`";
        const CERTIFY: &str = "add [acme], or upload a certificate with `starling certificates set`";
        const RULE: &str =
            "unless that is meant, correct the rule; `starling rules explain URL` shows why it applies";
        const HOST: &str =
            "unless that is meant, check the path in `origins`, `origin.host_header`, and any `rewrite`";
        const LOG: &str = "look at the origin's log";
        if let Some(fault) = self.connector {
            return fault.advice();
        }
        match &*self.code {
            "late" => ("the time for the check ran out", "check one service at a time, with --service"),
            "no-checker" => ("no other node could send the request", "check the network of the other nodes"),
            "proxy-tls" => {
                ("HTTPS ends at a proxy in front of the node", "request the URL through that proxy")
            }
            "loopback" => ("the node listens only on loopback, at {}", LISTEN),
            "no-listener" => ("the node has no listener for {}", LISTEN),
            "port-closed" => ("TCP {} is closed", OPEN),
            "port-silent" => ("TCP {} does not answer", OPEN),
            "connection-lost" => ("the connection to {} ends without a response", OPEN),
            "other-server" => (
                "another server answers at {}, or the node's limits refuse the request",
                "correct `node.public_addresses`, the forwarding of the port, or [limits]",
            ),
            "no-certificate" => ("the node has no certificate for the host", CERTIFY),
            "certificate-invalid" => ("the certificate has expired or is not valid yet", CERTIFY),
            "certificate-untrusted" => (
                "the certificate's issuer is not trusted",
                "unless clients know that issuer, use a public one, with its whole chain",
            ),
            "certificate-awaited" => {
                ("HTTPS waits for the certificate", "`starling certificates` shows the order")
            }
            "timeout" => (
                "no response comes within {} s",
                "check the origin's load, and that its firewall admits the nodes",
            ),
            "redirect-loop" => (
                "the redirects form a loop",
                "give the rule a `when` that excludes its target; if the origin redirects, use its https:// URL in \
                 `origins`, or the name that it expects in `origin.host_header`",
            ),
            "redirect-invalid" => {
                ("a redirect has no valid `Location`", "correct the redirect, or the edit of that header")
            }
            "redirect-unresolved" => {
                ("a redirect leads to {}, which does not resolve", "correct the name in the redirect")
            }
            "redirect-private" => (
                "a redirect leads to {}, which is not a public address of the site",
                "correct the redirect, or the base URL of the application",
            ),
            "redirect-dead-end" => ("a redirect ends in {status}", "correct the target of the redirect"),
            "redirect-away" => ("it redirects to {}", ""),
            "body-broken" => ("the body breaks off", LOG),
            "body-coding" => {
                ("the body is not what its `Content-Encoding` says", "remove the edit of that header")
            }
            "basic-auth" if self.state == Passed => ("it asks for a password", ""),
            "jwt" if self.state == Passed => ("it asks for a token", ""),
            "client-cert" if self.state == Passed => ("it asks for a client certificate", ""),
            _ if self.state == Passed && self.ends_at_node() => {
                ("the node has the service, and leaves the origin's check to others", "")
            }
            _ if self.state == Passed => ("it answers {status}", ""),
            "unknown-host" => (
                "no service of the node has the host",
                "set the service with `starling services set`, for all nodes",
            ),
            _ if self.lacks_origin_connection() => (
                "the node cannot reach the origin ({code})",
                "start the origin, or correct its name and port in `origins`",
            ),
            "tls" => (
                "TLS with the origin fails",
                "check its scheme and certificate, or set `ca`, `sni` or `host_header` in [services.origin]",
            ),
            "reset" | "bad-response" => {
                ("the origin sends no valid response ({code})", "check the scheme and port in `origins`")
            }
            "head-timeout" | "queue-timeout" | "queue-full" => (
                "the origin does not answer in time ({code})",
                "check its load, and the timeouts in [services.origin]",
            ),
            "origin-refuses-node" => (
                "the origin answers {status} to this node, and serves others",
                "admit all nodes at the origin",
            ),
            "origin" | "loop" if self.status == Some(508) => (
                "the origin answers 508, so it leads back to the mesh in a loop",
                "put the origin's own name in `origins`, not the site's",
            ),
            "origin" if self.status >= Some(500) => ("the origin answers {status}", LOG),
            "origin" => ("the origin answers {status}", HOST),
            "bucket" => {
                ("the bucket answers {status}", "unless that is meant, push a release with an index page")
            }
            "rule-for-all" => {
                ("a rule answers {status} to every request", "give the rule a `when`, or remove it")
            }
            "rule" => ("a rule answers {status}", RULE),
            "maintenance" => ("the service is in maintenance", "remove `maintenance` when the work is done"),
            "auth-unavailable" => (
                "the key server of `jwt` or the server of `forward_auth` does not answer",
                "start it, or correct its URL",
            ),
            "waf" => ("the firewall answers {status}", "`starling waf suggest` proposes exclusions"),
            "function-asset" => (
                "the assets of a function answer {status}",
                "unless that is meant, deploy a file for this path, such as index.html",
            ),
            code if code.starts_with("function") => (
                "a function answers {status} ({code})",
                "see `starling functions`; set a corrected version, or roll back",
            ),
            _ if self.status < Some(500) => ("a guard answers {status} ({code})", RULE),
            _ => {
                ("the node answers {status} ({code})", "`starling status` and the node's log have the cause")
            }
        }
    }
}
