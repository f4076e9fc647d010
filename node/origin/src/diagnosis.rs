//! The problems of an origin that visitors' requests do not explain: those of its name and of the node's credentials.

use starling_base::problem::Problem;
use starling_portable::dial::NameFault;

use super::member::Member;

/// Why an origin serves this node no request at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// `name` or `credentials`.
    pub reason: &'static str,
    pub text: String,
}

impl Member {
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        let host = &self.connections.place.host;
        match self.connections.dialer.addresses.fault() {
            Some(fault @ (NameFault::Gone | NameFault::Unresolved(_))) => {
                Some(Obstacle { reason: "name", text: format!("`{host}` is not found: {fault}") })
            }
            Some(NameFault::Stale(_)) | None => {
                self.refusal().map(|refusal| Obstacle { reason: "credentials", text: refusal.to_string() })
            }
        }
    }

    /// `role` says what the server is to the service. The texts leave out the path of its URL, which may be a secret.
    pub(super) fn diagnosis(&self, role: &str, service: &str) -> Vec<Problem> {
        let server = self.connections.place.authority.as_str();
        let subject = format!("the {role} {server} of {service}");
        let mut problems = Vec::new();

        if let Some(fault) = self.connections.dialer.addresses.fault() {
            let text = format!("{subject} does not resolve: {fault}");
            let problem = if fault == NameFault::Gone {
                let remedy = "correct its name in `origins`, or add a record that the node's resolver finds";
                Problem::failure("OriginNameGone", text, remedy)
            } else {
                let remedy = "check the name servers in /etc/resolv.conf, and those of the name's zone";
                Problem::warning("OriginNameUnresolved", text, remedy)
                    .failing_if(matches!(fault, NameFault::Unresolved(_)))
            };
            problems.push(problem.in_check("dns"));
        }
        if let Some(refusal) = self.refusal() {
            let text = format!("{subject} fails: {refusal}");
            problems.push(Problem::failure("CredentialsRefused", text, refusal.remedy).in_check("origins"));
        }
        if let Some(guess) = self.s3.as_ref().and_then(|signer| signer.guessed_profile()) {
            let text = format!("the credentials file for {subject} {guess}");
            let remedy = "name the right profile `[default]`, or remove the others";
            problems.push(Problem::warning("CredentialsAmbiguous", text, remedy).in_check("origins"));
        }

        problems
            .into_iter()
            .map(|problem| problem.about("service", service).about_part("origin", server))
            .collect()
    }
}
