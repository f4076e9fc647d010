//! Whether each written rule has a witness: a request that it acts on.
//!
//! 1. A constant that its field can never hold is a flaw by itself.
//! 2. For each [`Purpose`] of the rule, a search looks for a request that meets its condition and no [`Obstacle`].
//! 3. Only a proof that there is none is a flaw. A search that gives up reports nothing.

mod change;
mod course;
mod outcome;

use std::{fmt, sync::Arc};

pub use starling_api::rules::RuleExample;
use starling_rules::{
    constants::mistakes_in,
    search::{Found, Search},
};

pub use self::change::ChangeReview;
use self::course::{Course, Hindrance, Obstacle, Purpose};
use super::{ALL, Rule, Source};
use crate::{Service, ServiceSettings};

/// The comparisons for one service, which take well under a second. They suffice for a thousand rules that each end the list.
const STEPS_MAX: usize = 2_000_000;
/// A service has at most so many flaws reported, and a rule so many of its constants.
const FLAWS_MAX: usize = 100;
const CONSTANTS_MAX: usize = 3;
/// A message names so many of the rules that stand in the way.
const CULPRITS_MAX: usize = 3;

/// Why a rule does not do what it says.
#[derive(Clone, Debug)]
pub struct Flaw {
    pub rule: Arc<Rule>,
    pub problem: String,
    pub remedy: String,
    /// The rule is a guard, and would not keep out whom it is meant to.
    pub is_of_guard: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Flaws {
    pub found: Vec<Flaw>,
    /// The first rule that is not checked, because the others have taken all the work that a check may.
    pub stopped_at: Option<String>,
}

impl ServiceSettings {
    /// The flaws of its written rules. `shared` are the rules for all services, unless these are its own.
    pub fn flaws(&self, shared: &[Arc<Rule>]) -> Flaws {
        let mut flaws = Flaws::default();
        if self.rules.is_empty() {
            return flaws;
        }
        let course = Course::of(self, shared);
        let mut search = Search::new(&self.hosts, STEPS_MAX);
        for (position, rule) in course.written() {
            if search.is_exhausted() || flaws.found.len() >= FLAWS_MAX {
                flaws.stopped_at = Some(rule.name().to_owned());
                break;
            }
            flaws.found.extend(flaws_of(&course, position, &self.hosts, &mut search));
        }
        flaws
    }

    /// How a message begins that is about one of its rules.
    fn subject(&self) -> String {
        if self.name == ALL {
            "in the rules for all services".to_owned()
        } else {
            format!("in the service {}", self.name)
        }
    }
}

impl Service {
    /// The flaws of its written rules. The first call finds them, and may take a moment.
    pub fn flaws(&self) -> &Flaws {
        self.rules.flaws.get_or_init(|| self.settings.flaws(&self.rules.shared.written()))
    }
}

impl Flaws {
    /// The warnings about the rules for all services.
    pub fn of_shared(rules: &[Arc<Rule>]) -> Vec<String> {
        let all = ServiceSettings {
            rules: rules.into(),
            hosts: Vec::new(),
            ..ServiceSettings::catch_all(ALL, Default::default())
        };
        all.flaws(&[]).warnings(&all)
    }

    /// A line for each flaw, with its remedy after a colon.
    pub fn warnings(&self, service: &ServiceSettings) -> Vec<String> {
        let stopped = self.stopped_at.iter().map(|rule| {
            format!("the check of what the rules do has stopped at {rule}: try the later ones with `starling rules explain`")
        });
        let lines = self.found.iter().map(Flaw::to_string).chain(stopped);
        lines.map(|line| format!("{}, {line}", service.subject())).collect()
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.problem, self.remedy)
    }
}

fn flaws_of<'a>(course: &'a Course, position: usize, hosts: &[String], search: &mut Search<'a>) -> Vec<Flaw> {
    let rule = course.rule(position);
    // This is how a rule is turned off.
    if rule.when.text().trim() == "false" {
        return Vec::new();
    }
    let name = rule.name();
    let flaw = |problem, remedy, is_of_guard| Flaw { rule: Arc::clone(rule), problem, remedy, is_of_guard };
    let can_match = !matches!(search.find(&mut |case| course.matches(case, position)), Found::Impossible);

    let mistakes = mistakes_in(&rule.when, hosts);
    // A rule that also names a foreign host may still act for the service's own.
    let may_act = can_match && mistakes.iter().all(|mistake| mistake.is_foreign_host);
    let mut flaws = Vec::from_iter(mistakes.into_iter().take(CONSTANTS_MAX).map(|mistake| {
        let is_of_guard = rule.is_guard() && !(mistake.is_foreign_host && can_match);
        flaw(format!("the rule {name} {}", mistake.problem), mistake.remedy, is_of_guard)
    }));
    if !may_act && !flaws.is_empty() {
        return flaws;
    }
    if !can_match {
        let problem = format!("the rule {name} never acts, because no request meets its condition");
        return vec![flaw(problem, "join with `or` what excludes each other".to_owned(), rule.is_guard())];
    }

    for purpose in Purpose::all_of(rule) {
        if let Some(obstacles) = inevitable_obstacles(course, position, purpose, search) {
            let (problem, remedy) = describe(course, name, purpose, &obstacles);
            flaws.push(flaw(problem, remedy, purpose == Purpose::Guard));
            break;
        }
    }
    flaws
}

/// The obstacles of which every request of the rule meets one, if that is proven.
fn inevitable_obstacles<'a>(
    course: &'a Course,
    position: usize,
    purpose: Purpose<'a>,
    search: &mut Search<'a>,
) -> Option<Vec<Obstacle>> {
    let mut met = Vec::new();
    let found = search.find(&mut |case| {
        if !course.matches(case, position) {
            return false;
        }
        let obstacle = course.obstacle(case, position, purpose);
        met.extend(obstacle.filter(|obstacle| !met.contains(obstacle)));
        obstacle.is_none()
    });
    if matches!(found, Found::Case(_)) {
        return None;
    }

    // One rule that is enough names the cause best. It also ends a search that many other rules have made too long.
    for obstacle in &met {
        let mut avoids_it = |case: &mut _| {
            course.matches(case, position) && course.avoids(case, position, purpose, *obstacle)
        };
        if matches!(search.find(&mut avoids_it), Found::Impossible) {
            return Some(vec![*obstacle]);
        }
    }
    (matches!(found, Found::Impossible) && !met.is_empty()).then_some(met)
}

/// The problem and its remedy.
fn describe(course: &Course, name: &str, purpose: Purpose<'_>, obstacles: &[Obstacle]) -> (String, String) {
    let culprit = |obstacle: &Obstacle| course.name(obstacle.by);
    let cause = |obstacle: &Obstacle| {
        let verb = match obstacle.how {
            Hindrance::EndsList => "ends the list first",
            Hindrance::Answers => "answers first",
            Hindrance::SkipsProtection => "has `skip_protection`",
            Hindrance::Bypasses => "bypasses the cache",
            Hindrance::Replaces => "undoes it",
        };
        format!("{} {verb}", culprit(obstacle))
    };
    let mut causes = Vec::from_iter(obstacles.iter().take(CULPRITS_MAX).map(cause));
    causes.extend((obstacles.len() > CULPRITS_MAX).then(|| "another rule does".to_owned()));
    let causes = causes.join(", or ");

    let first = obstacles.iter().min_by_key(|obstacle| obstacle.by).expect("a proof has an obstacle");
    let other = culprit(first);
    let is_stopped = matches!(first.how, Hindrance::EndsList | Hindrance::Answers);
    let problem = match purpose.key() {
        Some(key) if !is_stopped => {
            format!("{key} of the rule {name} never holds, because for each of its requests {causes}")
        }
        _ => format!("the rule {name} never acts, because for each of its requests {causes}"),
    };
    let remedy = match first.how {
        _ if course.rule(first.by).source != Source::Written || course.is_foreign(first.by) => {
            format!("change {other}, or remove {name}")
        }
        Hindrance::Bypasses => {
            format!("take these requests out of {other}, or turn `bypass` off for them in a later rule")
        }
        Hindrance::Replaces => format!("move {name} below {other}, or take these requests out of that"),
        _ => format!("move {name} above {other}"),
    };
    (problem, remedy)
}
