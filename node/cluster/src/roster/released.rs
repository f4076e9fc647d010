//! The released form of the mesh's problems.

use super::RosterManager;

#[derive(Clone, Debug)]
pub struct Problem {
    /// The name of its alert.
    pub kind: &'static str,
    /// The alert's label, such as `("node", "lon-1")`.
    pub subject: Option<(&'static str, String)>,
    /// The state and its remedy.
    pub text: String,
}

impl RosterManager {
    pub fn problems(&self) -> Vec<Problem> {
        let all = self.diagnosis().into_iter();
        all.map(|one| Problem { kind: one.code, text: one.to_string(), subject: one.subject }).collect()
    }
}
