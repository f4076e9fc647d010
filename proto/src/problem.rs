//! A state that needs an operator. The status, `doctor`, alerts and the dashboard all show the same [`Problem`].
//!
//! A module lists its present problems in a method `diagnosis`, and `docs/reference/problems.md` has a row for each code.

use std::{collections::BTreeMap, fmt};

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// A stable name such as `NodeDown`, which is also that of its alert.
    pub code: &'static str,
    /// Whether something does not work now.
    pub is_failure: bool,
    pub text: String,
    /// What the operator can do. It holds no secret.
    pub remedy: String,
    /// The alert's label, such as `("node", "lon-1")`. A token for one service sees the problems about that `service`.
    pub subject: Option<(&'static str, String)>,
    /// A second label, for a part of the subject, such as one of a service's connectors.
    pub part: Option<(&'static str, String)>,
    /// The check of `doctor` that lists it.
    pub check: &'static str,
    /// Stands for a text that may hold a secret, in support bundles and alerts.
    pub summary: Option<&'static str>,
    pub has_alert: bool,
    line: String,
}

impl Problem {
    /// Something does not work.
    pub fn failure(code: &'static str, text: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::warning(code, text, remedy).failing_if(true)
    }

    /// Something may stop working, or works worse than it could.
    pub fn warning(code: &'static str, text: impl Into<String>, remedy: impl Into<String>) -> Self {
        let text = crate::text::without_error_numbers(&text.into());
        let remedy = remedy.into();
        let line = format!("{text}: {remedy}");
        Self {
            code,
            is_failure: false,
            text,
            remedy,
            subject: None,
            part: None,
            check: "status",
            summary: None,
            has_alert: true,
            line,
        }
    }

    pub fn failing_if(self, is_failure: bool) -> Self {
        Self { is_failure, ..self }
    }

    pub fn about(self, label: &'static str, value: impl Into<String>) -> Self {
        Self { subject: Some((label, value.into())), ..self }
    }

    pub fn about_part(self, label: &'static str, value: impl Into<String>) -> Self {
        Self { part: Some((label, value.into())), ..self }
    }

    /// Its subject and its part, as the status and alerts name them.
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.subject
            .iter()
            .chain(&self.part)
            .map(|(label, value)| ((*label).to_owned(), value.clone()))
            .collect()
    }

    pub fn in_check(self, check: &'static str) -> Self {
        Self { check, ..self }
    }

    /// Marks a text that may quote a configuration or another server.
    pub fn quoting(self, summary: &'static str) -> Self {
        Self { summary: Some(summary), ..self }
    }

    /// For a state that the operator chose, or that has an alert rule of its own.
    pub fn without_alert(self) -> Self {
        Self { has_alert: false, ..self }
    }

    /// Keeps a released line in `problems` of the status that is not `TEXT: REMEDY`.
    pub fn with_line(self, line: String) -> Self {
        Self { line, ..self }
    }

    /// Keeps a released line that is only the text.
    pub fn terse(self) -> Self {
        Self { line: self.text.clone(), ..self }
    }

    /// The lines for `problems` in the status.
    pub fn lines(problems: Vec<Self>) -> Vec<String> {
        problems.into_iter().map(|problem| problem.line).collect()
    }
}

/// Writes its line in `problems` of the status.
impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.line)
    }
}
