//! Where the ways of requests part, and where they end in a gap.
//!
//! The old nginx sees the node's address instead of the client's. So the way of a request is followed beyond a gap too, only to
//! learn which clients nginx would turn away there. The node refuses those itself.

use super::{
    Fault, Importer, State, directives,
    plan::Plan,
    report::Outcome,
    sharing::Progress,
    syntax::Directive,
    values::{Doubt, Test},
    variables::mentioned,
};

/// A request takes at most so many branches that do not end its way.
const FORKS_MAX: usize = 48;

impl<'a> Importer<'a> {
    /// Follows each case that may be the first to hold. The last one must always hold.
    pub(super) fn branch<T>(
        &self,
        state: &State<'a>,
        cases: &mut dyn Iterator<Item = (Test, &'a Directive, T)>,
        follow: &dyn Fn(T) -> Plan<'a>,
    ) -> Plan<'a> {
        let mut plans = Vec::new();
        while let Some((test, source, case)) = cases.next() {
            match test {
                Test::Is(false) => continue,
                Test::Expression(_) => {
                    plans.push((test, follow(case)));
                    continue;
                }
                Test::Is(true) => plans.push((test, follow(case))),
                Test::Unknown(doubt) => {
                    let beyond = || vec![follow(case), self.branch(state, cases, follow)];
                    plans.push((Test::Is(true), self.gap(state, (source, doubt), beyond)));
                }
            }
            break;
        }
        self.choose(state, plans)
    }

    /// Joins plans. nginx may take the node for a client of either side of a condition on the address, which is harmless only
    /// if one side is a refusal.
    pub(super) fn choose(&self, state: &State<'a>, mut cases: Vec<(Test, Plan<'a>)>) -> Plan<'a> {
        let last_served = cases.iter().rposition(|(_, plan)| !plan.is_refusal);
        let mut is_sealed = false;
        let reads_address = cases.iter().any(|(test, _)| test.reads_address());
        for (at, (test, plan)) in cases.iter_mut().enumerate() {
            let parts = test.reads_address() && !plan.is_refusal;
            if is_sealed || (test.reads_address() && (plan.is_refusal || last_served > Some(at))) {
                *plan = std::mem::replace(plan, Plan::none()).sealed();
            }
            is_sealed |= parts;
        }
        if reads_address { self.by_address(state, cases) } else { Plan::choice(cases) }
    }

    /// `beyond` gives the ways on which nginx may go on.
    pub(super) fn gap(
        &self,
        state: &State<'a>,
        (source, doubt): Fault<'a>,
        beyond: impl FnOnce() -> Vec<Plan<'a>>,
    ) -> Plan<'a> {
        self.report.note(source, Outcome::Unsupported, &doubt.why);
        let exposed = match state.server.exposed {
            Test::Is(false) => Test::Is(false),
            _ => Test::any(self.report.muted(beyond).into_iter().map(|plan| plan.exposed)),
        };
        Plan::gap(source, doubt, exposed)
            .serving(state, self.caching_of_gap(source, state, Progress::Unfinished))
    }

    /// A gap after which a request may reach any location.
    pub(super) fn lost(&self, state: &State<'a>, fault: Fault<'a>) -> Plan<'a> {
        self.gap(state, fault, || vec![Plan { exposed: state.server.exposed.clone(), ..Plan::none() }])
    }

    /// Goes on unless these blocks have an unknown directive.
    pub(super) fn checked(
        &self,
        state: &State<'a>,
        blocks: &[&'a Directive],
        next: impl FnOnce() -> Plan<'a>,
    ) -> Plan<'a> {
        let unknown: Vec<_> = blocks
            .iter()
            .flat_map(|block| unknown_in(block))
            .filter(|one| !directives::is_of_proxy(one))
            .collect();
        let is_of_address =
            |one: &&Directive| directives::is_opaque(one) || self.definitions.mentions_address(one);
        match unknown.iter().copied().find(is_of_address).or(unknown.first().copied()) {
            Some(one) => self.gap(
                state,
                (one, Doubt::from(directives::advice(one)).of_address(is_of_address(&one))),
                || vec![next()],
            ),
            None => next(),
        }
    }

    /// If these directives read a long table, goes on once for each of its values.
    pub(super) fn by_table(
        &self,
        state: &State<'a>,
        readers: impl IntoIterator<Item = &'a Directive>,
        next: &dyn Fn(State<'a>) -> Plan<'a>,
    ) -> Option<Plan<'a>> {
        let table = readers
            .into_iter()
            .flat_map(mentioned)
            .find_map(|name| self.definitions.long_table(&name, state, 0))?;
        let mut state = state.clone();
        let mut cases = self.cases(table, &mut state).into_iter().map(|(test, value)| (test, table, value));
        Some(self.branch(&state, &mut cases, &|value| {
            let mut state = state.clone();
            state.bind(table, value);
            next(state)
        }))
    }

    /// Counts one more way through the server. Without it, the whole server becomes a gap.
    pub(super) fn may_fork(&self, state: &mut State<'a>) -> bool {
        state.forks += 1;
        self.budget.set(if state.forks > FORKS_MAX { 0 } else { self.budget.get().saturating_sub(1) });
        self.budget.get() > 0
    }
}

pub(super) fn unknown_in(block: &Directive) -> impl Iterator<Item = &Directive> {
    // Only an `include` may be known in one place of a block and unknown in another.
    let lines = block.names().filter_map(|name| block.one(name)).chain(block.all("include"));
    lines.filter(|line| !directives::is_known(line))
}
