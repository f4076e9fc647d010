//! The certificates that are missing or not renewed.

use starling_base::problem::Problem;

use super::{Acme, Name, waiting::Wait};

/// The remedy for a host without a certificate.
pub const CERTIFY: &str = "add [acme] or [[certificates]], or upload one with `starling certificates set`";
/// Problems listed individually in the status.
const PROBLEMS_MAX: usize = 20;
const WAITING: &str = "WaitingForDns";
const REMEDY: &str =
    "for ACME, the host must resolve to the nodes, with port 80 or 443 open; `starling reload` tries again";

/// How far the order of a name's first certificate is.
pub enum Pending {
    Ordering,
    /// DNS does not lead to the nodes until somebody adds these lines of a zone file.
    WaitingForDns {
        reason: String,
        records: Vec<String>,
        /// Another server has the visitors, who should stay there until the certificate is issued.
        leads_elsewhere: bool,
    },
    /// The last order has failed for another reason.
    Failed(String),
}

impl Acme {
    /// The names for which HTTPS is refused until their first certificate is there.
    #[doc(hidden)]
    pub fn pending(&self) -> Vec<(String, Pending)> {
        let pending = |about: &Name| match about.problem.clone().map(|problem| (problem.why, problem.wait)) {
            None => Pending::Ordering,
            Some((_, Some(Wait { reason, records, leads_elsewhere }))) => {
                Pending::WaitingForDns { reason, records, leads_elsewhere }
            }
            Some((why, None)) => Pending::Failed(why),
        };
        let state = self.0.state.lock();
        let awaited = state.names.iter().filter(|(name, _)| self.0.front.is_awaited(name));
        awaited.map(|(name, about)| (name.clone(), pending(about))).collect()
    }

    pub fn diagnosis(&self) -> Vec<Problem> {
        let missing = |text: String| {
            Problem::failure("CertificateMissing", text, REMEDY).quoting("a certificate is missing")
        };
        let stale = |text: String| {
            Problem::warning("CertificateNotRenewed", text, REMEDY)
                .quoting("a certificate is not renewed or shared")
        };
        let state = self.0.state.lock();
        let of_name = |(name, about): (&String, &Name)| {
            let why = about.problem.as_ref().map(|problem| &*problem.why);
            let problem = if state.records.contains_key(name) {
                stale(format!("the certificate of {name} is not renewed, and tried again: {}", why?))
            } else if !self.0.front.is_awaited(name) {
                stale(format!("your certificate of {name} is not replaced: {}", why?))
            } else if let Some(wait) = about.problem.as_ref().and_then(|problem| problem.wait.as_ref()) {
                waiting(name, wait)
            } else {
                let state = why.unwrap_or("it is being ordered");
                let problem =
                    missing(format!("HTTPS for {name} is refused until its certificate is there: {state}"));
                if why.is_some() { problem } else { problem.without_alert() }
            };
            Some(problem.about("host", name))
        };
        let idle = state.is_idle.then(|| match self.issuer() {
            Some(_) => missing("HTTPS is refused: no service names a host for which a certificate can be ordered".to_owned()),
            None => {
                let text = "HTTPS is refused: there is no certificate; `starling certificates set` gives one to all nodes";
                Problem::failure("CertificateMissing", text, CERTIFY)
                    .quoting("HTTPS is refused, because the node has no certificate")
            }
        });
        let stranger = state.stranger.as_ref().map(|node| {
            let text =
                format!("{node} has another mesh.secret_file than this node: they exchange no certificates");
            Problem::warning("SecretsDiffer", text, "give all nodes the same file, and restart them")
        });
        // Any visitor can demand a name whose DNS points elsewhere, so that is no problem of the node.
        let names = state.names.iter().filter(|(name, _)| !state.demanded.contains_key(*name));
        let mut problems = Vec::from_iter(idle.map(Problem::without_alert));
        problems.extend(
            stranger.into_iter().chain(state.ask_problem.clone().map(stale)).chain(names.filter_map(of_name)),
        );
        // Hosts that only wait must not crowd out a failure.
        problems.sort_by_key(|problem| problem.code == WAITING);
        let more = problems.split_off(problems.len().min(PROBLEMS_MAX));
        let summary = |first: &Problem| match first.code {
            WAITING => Problem::warning(
                WAITING,
                format!("{} more hosts are waiting for DNS", more.len()),
                "`starling certificates` lists the records to add",
            ),
            _ => stale(format!("{} more names have no certificate, or an old one", more.len())),
        };
        problems.extend(more.first().map(summary).map(Problem::without_alert));
        let shown = |problem: Problem| if problem.code == WAITING { problem } else { problem.terse() };
        problems.into_iter().map(|problem| shown(problem).in_check("certificates")).collect()
    }
}

fn waiting(name: &str, Wait { reason, records, leads_elsewhere }: &Wait) -> Problem {
    let remedy = if *leads_elsewhere {
        "get its certificate before you move its visitors; `starling certificates` shows how".to_owned()
    } else if records.is_empty() {
        "add A or AAAA records with the addresses of the nodes".to_owned()
    } else {
        format!("add `{}` at your DNS provider", records.join("`, `"))
    };
    Problem::warning(WAITING, format!("{name} is waiting for DNS: {reason}"), remedy).without_alert()
}
