//! Metrics of the certificates that the node orders.

use starling_base::metrics::{By, Collector, Scrape, counters, expose};

use super::Acme;

counters! {
    pub(super) struct Counters {}

    /// Certificate orders: `issued` or `failed`.
    counter starling_acme_orders_total { issued(result = "issued"), failed(result = "failed") }
    /// Handshakes for an unknown name, by whether a certificate on demand was `allowed` or `refused`.
    counter starling_acme_demands_total { allowed(result = "allowed"), refused(result = "refused") }
}

impl Collector for Acme {
    fn collect(&self, out: &mut Scrape) {
        if self.issuer().is_none() {
            return;
        }
        let now = self.0.clock.wall_ms();
        let state = self.0.state.lock();
        let leaves = state.names.keys().filter_map(|name| state.records.get(name)?.leaf.as_ref());
        let valid = leaves.filter(|(_, validity)| validity.contains(&now)).count();
        let waiting = state.names.values().filter_map(|about| about.problem.as_ref()?.wait.as_ref()).count();
        self.0.counters.expose(out);
        expose! { out;
            /// Names managed by ACME whose certificate is `valid` or `missing`.
            gauge starling_acme_names = By("certificate", [("valid", valid), ("missing", state.names.len() - valid)]);
            /// Names whose order waits for DNS records.
            gauge starling_acme_names_waiting_for_dns = waiting;
            /// TLS handshakes refused because the certificate has not been issued yet.
            counter starling_tls_handshakes_without_certificate_total = self.0.front.refused();
        }
    }
}
