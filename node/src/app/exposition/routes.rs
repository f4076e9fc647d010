//! What `/metrics` tells of the routes and of DNS.

use starling_proto::traffic::PopDecision;

use crate::{
    anycast::{
        Routes,
        bgp::{Bgp, PeerState, Phase},
        dns::{Counters, Reason},
    },
    metrics::Exposition,
};

/// What is announced, and to whom. The sessions are told even when nothing was decided lately.
pub(super) fn routes(out: &mut Exposition<'_>, routes: &Routes, bgp: Option<&Bgp>) {
    if let Some(bgp) = bgp {
        sessions(out, &bgp.state());
    }
    let Some(news) = routes.now() else { return };
    let announced = news.decision.adverts.iter().filter(|advert| advert.attributes.is_some()).count();
    let states = [
        (&[("state", "announced")][..], announced as f64),
        (&[("state", "withdrawn")][..], (news.decision.adverts.len() - announced) as f64),
    ];
    out.gauges("route_prefixes", "Service prefixes by whether they are announced from here.", None, &states);
    let pop_decision = news.decision.pop_decision.as_ref();
    let level = pop_decision.and_then(|pop_decision| pop_decision.levels.iter().copied().max()).unwrap_or(0);
    out.gauge("route_level_max", "How hard the slice is shed that is shed most.", None, f64::from(level));
    let is_draining = news.decision.drain.is_on() || pop_decision.is_some_and(PopDecision::is_draining);
    out.gauge(
        "route_draining",
        "Whether a drain sends traffic away.",
        None,
        f64::from(u8::from(is_draining)),
    );
}

fn sessions(out: &mut Exposition<'_>, sessions: &[PeerState]) {
    let up = sessions.iter().filter(|session| session.phase == Phase::Established).count();
    let states =
        [(&[("state", "up")][..], up as f64), (&[("state", "down")][..], (sessions.len() - up) as f64)];
    out.gauges("bgp_sessions", "Sessions with the PoP's routers.", None, &states);
}

/// Queries and what became of them.
pub(super) fn dns(out: &mut Exposition<'_>, counters: &Counters) {
    let messages = [
        (&[("carrier", "udp")][..], counters.udp_messages.get()),
        (&[("carrier", "tcp")][..], counters.tcp_messages.get()),
    ];
    out.counters("dns_messages", "DNS messages received.", None, &messages);
    let replies = [
        (&[("code", "noerror")][..], counters.answers.get()),
        (&[("code", "nodata")][..], counters.nodata.get()),
        (&[("code", "nxdomain")][..], counters.nxdomain.get()),
        (&[("code", "formerr")][..], counters.formerr.get()),
        (&[("code", "notimp")][..], counters.notimp.get()),
        (&[("code", "refused")][..], counters.refused.get()),
        (&[("code", "badvers")][..], counters.badvers.get()),
        (&[("code", "badcookie")][..], counters.badcookie.get()),
        (&[("code", "servfail")][..], counters.servfail.get()),
    ];
    out.counters("dns_replies", "DNS replies by what they say.", None, &replies);
    let labels: Vec<_> = Reason::ALL.iter().map(|reason| [("reason", reason.as_str())]).collect();
    let reasons: Vec<_> = labels
        .iter()
        .zip(Reason::ALL)
        .map(|(label, reason)| (&label[..], counters.reasons(reason)))
        .collect();
    out.counters("dns_choices", "Answers with addresses by why these were chosen.", None, &reasons);
    out.counter("dns_rate_dropped", "Replies dropped by the rate limit.", None, counters.rate_dropped.get());
    out.counter(
        "dns_rate_slipped",
        "Replies above the rate limit sent empty with TC.",
        None,
        counters.rate_slipped.get(),
    );
    let help = "DNS messages that got no reply: too short, or replies themselves.";
    out.counter("dns_messages_ignored", help, None, counters.ignored.get());
    let help = "DNS replies that had no room and say TC.";
    out.counter("dns_replies_truncated", help, None, counters.truncated.get());
    let subnets = [
        (&[("use", "located")][..], counters.subnet_used.get()),
        (&[("use", "opted_out")][..], counters.subnet_opt_out.get()),
    ];
    out.counters("dns_subnets", "Queries with a client subnet, by whether it locates.", None, &subnets);
    let help = "Queries with a cookie that was given here.";
    out.counter("dns_cookies_valid", help, None, counters.cookies_valid.get());
    let errors = [
        (&[("direction", "in")][..], counters.receive_errors.get()),
        (&[("direction", "out")][..], counters.send_errors.get()),
    ];
    out.counters("dns_errors", "Failures to receive or accept, and to send.", None, &errors);
    out.counter("dns_panics", "Queries that made the door panic.", None, counters.panics.get());
    out.gauge("dns_tcp_connections", "DNS connections over TCP now.", None, counters.tcp_open.get() as f64);
    let help = "DNS connections over TCP that were accepted, those closed at once among them.";
    out.counter("dns_tcp_accepted", help, None, counters.tcp_accepted.get());
    let closed = [
        (&[("reason", "limit")][..], counters.tcp_refused.get()),
        (&[("reason", "timeout")][..], counters.tcp_timeouts.get()),
    ];
    out.counters("dns_tcp_closed", "DNS connections over TCP closed from here, by reason.", None, &closed);
    let pops = counters.pops();
    let labels: Vec<_> = pops.iter().map(|(name, _)| [("pop", &**name)]).collect();
    let answers: Vec<_> = labels.iter().zip(&pops).map(|(label, (_, count))| (&label[..], *count)).collect();
    out.counters("dns_pop_answers", "Answers that named a PoP.", None, &answers);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{anycast::bgp, metrics::Metrics};

    #[test]
    fn every_count_of_the_door_is_told() {
        let counters = Arc::new(Counters::default());
        let mut metrics = Metrics::new();
        metrics.register(move |out| dns(out, &counters));
        let text = metrics.render().unwrap();
        for name in [
            "messages_total{carrier=\"tcp\"}",
            "messages_ignored_total",
            "replies_total{code=\"badcookie\"}",
            "replies_truncated_total",
            "subnets_total{use=\"opted_out\"}",
            "cookies_valid_total",
            "rate_dropped_total",
            "rate_slipped_total",
            "errors_total{direction=\"out\"}",
            "panics_total",
            "tcp_connections",
            "tcp_accepted_total",
            "tcp_closed_total{reason=\"timeout\"}",
        ] {
            assert!(text.contains(&format!("\nstarling_dns_{name} 0")), "{name} in {text}");
        }
    }

    #[test]
    fn sessions_are_counted_by_whether_they_are_up() {
        let mut metrics = Metrics::new();
        metrics.register(|out| {
            let state = |phase| bgp::PeerState {
                router: ([10, 0, 0, 1], 179).into(),
                asn: 64500,
                phase,
                families: vec![],
                advertised: vec![],
                hold_ms: 0,
                sessions: 0,
                updates_ignored: 0,
                fault: None,
                bfd: None,
            };
            sessions(out, &[state(Phase::Established), state(Phase::Idle), state(Phase::OpenSent)]);
        });
        let text = metrics.render().unwrap();
        assert!(text.contains("starling_bgp_sessions{state=\"up\"} 1"), "{text}");
        assert!(text.contains("starling_bgp_sessions{state=\"down\"} 2"), "{text}");
    }
}
