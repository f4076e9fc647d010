//! Turns the `problem` lines of the status into findings, with a severity and a remedy.

use std::collections::HashSet;

use crate::{
    admin::{Finding, StatusReport},
    anycast::Routes,
    clock::unix_now,
    roster::{Problem, RosterManager},
    status::{Reporter, ending_certificate, missing_certificate},
};

const RENEW: &str = "renew it, then run `starling reload`, or `starling certificates set` if it was uploaded";
const CERTIFY: &str = "add [acme] or [[certificates]], or upload one with `starling certificates set`";

/// The findings so far, and the lines that they account for.
#[derive(Default)]
struct Sorted {
    findings: Vec<Finding>,
    lines: HashSet<String>,
}

pub(super) fn findings(
    node: &Reporter,
    status: &StatusReport,
    service: Option<&str>,
    has_https: bool,
) -> Vec<Finding> {
    let (mut sorted, store) = (Sorted::default(), node.store.stats());
    for problem in node.roster.iter().flat_map(RosterManager::problems) {
        sorted.add(problem.text.clone(), of_roster(&problem));
    }
    for line in store.disk_problem.iter().chain(&store.index_problem) {
        let remedy =
            "free space on the disk of the data directory, or replace it; the node recovers by itself";
        sorted.add(line.clone(), Some(Finding::failure("limits", line, remedy)));
    }
    for line in node.applied.pending() {
        sorted.add(
            line.clone(),
            Some(Finding::warning("configuration", line, "restart the node, or undo the change")),
        );
    }
    sorted.add_certificates(node, service, has_https);
    sorted.quote(
        node.telemetry.problems(),
        &Finding::warning(
            "status",
            "logs, traces or alerts do not reach their receiver",
            "check the receiver, and its `url` and `headers` in the configuration",
        ),
    );
    sorted.quote(
        node.routes.iter().filter_map(Routes::now).flat_map(|now| now.problems.clone()),
        &Finding::warning(
            "status",
            "the routes have a problem",
            "`starling routes` shows each session and its reason",
        ),
    );
    let rest = status.problems.iter().filter(|line| !sorted.lines.contains(*line));
    sorted.findings.extend(rest.map(|line| Finding::of_status(line)));
    // The roster reports the same, but only after some seconds.
    if !status.caught_up && !sorted.findings.iter().any(|finding| finding.check == "nodes") {
        let group = status.group.as_ref().and_then(|group| group.problem.as_deref());
        let problem = group.unwrap_or("this node has not caught up with the mesh");
        let remedy = "wait a few seconds after a start; then check `node.peers`, and that those nodes run";
        sorted.findings.push(Finding::failure("nodes", problem, remedy));
    }
    if status.draining {
        let finding = Finding::warning(
            "nodes",
            "the node is draining",
            "run `starling undrain` when it may have clients",
        );
        sorted.findings.push(finding);
    }
    sorted.findings
}

impl Sorted {
    fn add(&mut self, line: String, finding: Option<Finding>) {
        self.lines.insert(line);
        self.findings.extend(finding);
    }

    /// Adds lines that may quote other servers or the configuration.
    fn quote(&mut self, lines: impl IntoIterator<Item = String>, finding: &Finding) {
        for line in lines {
            self.add(line.clone(), Some(finding.clone().because(line)));
        }
    }

    fn add_certificates(&mut self, node: &Reporter, only: Option<&str>, has_https: bool) {
        let now = unix_now().as_secs().cast_signed();
        for certificate in node.certificates.iter().flat_map(|set| set.validity()) {
            let Some(line) = ending_certificate(&certificate) else { continue };
            let is_valid = (certificate.begins..certificate.ends).contains(&now);
            self.add(line.clone(), Some(Finding::failure("certificates", line, RENEW).failing_if(!is_valid)));
        }
        for line in node.acme.problems() {
            let remedy = "for ACME, the host must resolve to the nodes, with port 80 or 443 open; `starling reload` tries again";
            let finding = match line.starts_with("HTTPS ") {
                true if node.certificates[0].validity().is_empty() && line.contains("certificates set") => {
                    Finding::failure(
                        "certificates",
                        "HTTPS is refused, because the node has no certificate",
                        CERTIFY,
                    )
                }
                true => Finding::failure("certificates", "a certificate is missing", remedy).because(&line),
                false => Finding::warning("certificates", "a certificate is not renewed or shared", remedy)
                    .because(&line),
            };
            self.add(line, Some(finding));
        }
        let services = node.services.borrow().clone();
        for service in services.sorted() {
            let is_chosen = only.is_none_or(|name| name == service.name);
            if let Some(line) = missing_certificate(service, &node.certificates[0]) {
                self.add(line.clone(), is_chosen.then(|| Finding::failure("certificates", line, CERTIFY)));
            } else if has_https && is_chosen {
                let lacking =
                    service.hosts.iter().filter(|host| *host != "*" && node.certificates[0].lacks(host));
                let finding =
                    |host| Finding::warning("certificates", format!("no certificate is for {host}"), CERTIFY);
                self.findings.extend(lacking.map(finding));
            }
        }
    }
}

/// Dead nodes, closed ports and clocks have checks of their own, which are more exact.
fn of_roster(Problem { kind, text, .. }: &Problem) -> Option<Finding> {
    if matches!(*kind, "NodeDown" | "NodeUnreachable" | "ClocksDiffer") {
        return None;
    }
    let (problem, remedy) = text.rsplit_once(": ").unwrap_or((text, "see `starling status` at that node"));
    Some(match *kind {
        "FilesDiffer" => Finding::warning("configuration", problem, remedy),
        _ => Finding::failure("nodes", problem, remedy),
    })
}
