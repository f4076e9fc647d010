//! Metrics of client connections and of certificates.

use http::Version;
use starling_base::metrics::{By, Collector, Counter, Scrape, counters, expose};

use super::{Certificates, refusal::Refusal, refused_connects::RefusedConnects, round_trips::RoundTrips};

counters! {
    /// The counters of all listeners together.
    pub struct Counters {
        refusals: [Counter; Refusal::ALL.len()],
        pub(crate) refused_connects: RefusedConnects,
        pub(crate) round_trips: RoundTrips,
    }

    /// Open client connections.
    gauge starling_connections_open { connections_open }
    /// Client connections accepted, including those that a limit closed at once.
    counter starling_connections_total { connections_accepted }
    /// Client connections refused by the `total` limit, by the limit per `address`, or because `accept` failed.
    counter starling_connections_refused_total {
        refused_total(reason = "total"), refused_address(reason = "address"), accept_errors(reason = "accept"),
    }
    /// Valid client requests by HTTP version.
    counter starling_requests_received_total {
        requests_http10(version = "1.0"), requests_http11(version = "1.1"),
        requests_http2(version = "2"), requests_http3(version = "3"),
    }
    /// Client connections or responses that timed out: `idle`, `write`, `write-rate` or `handshake`.
    counter starling_client_timeouts_total {
        timeout_idle(kind = "idle"), timeout_write(kind = "write"),
        timeout_write_rate(kind = "write-rate"), timeout_handshake(kind = "handshake"),
    }
    /// Failed TLS handshakes with clients.
    counter starling_tls_handshake_failures_total { handshake_failures }
    /// Responses that the client did not wait for.
    counter starling_client_aborts_total { client_aborts }
    /// Responses that the node reset because their body ended early.
    counter starling_response_resets_total { response_resets }
    /// HTTP/2 connections closed for protocol errors or abuse.
    counter starling_http2_errors_total { http2_errors }
    /// HTTP/3 connections closed for protocol errors or abuse.
    counter starling_http3_errors_total { http3_errors }
    /// HTTP/3 requests that arrived as 0-RTT data.
    counter starling_http3_early_requests_total { http3_early }
    /// Bytes exchanged with clients, without TLS overhead.
    counter starling_client_bytes_total { bytes_in(direction = "in"), bytes_out(direction = "out") }
}

impl Collector for Counters {
    fn collect(&self, out: &mut Scrape) {
        self.expose(out);
        expose! { out;
            /// Client requests refused before the cache lookup.
            counter starling_requests_refused_total = By("reason", Refusal::ALL.map(|why| (why.as_str(), self.refusals(why))));
        }
    }
}

impl Collector for Certificates {
    fn collect(&self, out: &mut Scrape) {
        for certificate in self.validity() {
            out.with_label("file", &certificate.file.to_string_lossy(), |out| {
                expose! { out;
                    /// Unix time from which a certificate is valid.
                    gauge starling_certificate_start_time_seconds = certificate.begins as f64;
                    /// Unix time at which a certificate expires.
                    gauge starling_certificate_end_time_seconds = certificate.ends as f64;
                }
            });
        }
    }
}

impl Counters {
    /// Requests refused for this reason.
    pub fn refusals(&self, refusal: Refusal) -> u64 {
        self.refusals[refusal as usize].get()
    }

    pub(crate) fn count_request(&self, version: Version) {
        match version {
            Version::HTTP_3 => self.requests_http3.increment(),
            Version::HTTP_2 => self.requests_http2.increment(),
            Version::HTTP_10 => self.requests_http10.increment(),
            _ => self.requests_http11.increment(),
        }
    }

    pub(crate) fn refuse(&self, refusal: Refusal) {
        self.refusals[refusal as usize].increment();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_has_its_own_counter_and_name() {
        for (index, refusal) in Refusal::ALL.into_iter().enumerate() {
            assert_eq!(index, refusal as usize);
            let namesakes = Refusal::ALL.into_iter().filter(|other| other.as_str() == refusal.as_str());
            assert_eq!(namesakes.count(), 1);
        }
    }
}
