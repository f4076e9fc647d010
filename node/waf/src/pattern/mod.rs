//! Regular expressions whose search takes linear time and can be interrupted.

mod backtrack;
mod pcre;

use std::{
    ops::Range,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use regex_automata::{
    Input,
    hybrid::dfa::{Cache, DFA},
    meta,
    nfa::thompson::{self, WhichCaptures},
    util::pool::Pool,
};
use regex_syntax::hir::Hir;

use crate::{Limit, deadline::Deadline};

const AUTOMATON_BYTES_MAX: usize = 2 << 20;
/// For each pattern and thread. A full cache is cleared.
const CACHE_BYTES_MAX: usize = 256 << 10;
const CHUNK_BYTES: usize = 256;

type NewCache = Box<dyn Fn() -> Cache + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// A parsed pattern.
pub struct Syntax {
    /// Matches wherever the pattern does.
    pub regular: Hir,
    /// The pattern, if it is not regular.
    exact: Option<Hir>,
}

impl Syntax {
    pub fn parse(pattern: &[u8], ignores_case: bool) -> Result<Self, String> {
        Ok(match pcre::parse(pattern, ignores_case).map_err(|why| format!("invalid pattern: {why}"))? {
            (hir, true) => Self { regular: backtrack::relax(&hir), exact: Some(hir) },
            (hir, false) => Self { regular: hir, exact: None },
        })
    }
}

pub struct Pattern {
    automaton: Arc<DFA>,
    caches: Pool<Cache, NewCache>,
    exact: Option<Hir>,
    /// Only if a rule reads the groups.
    groups: Option<meta::Regex>,
}

impl Pattern {
    pub fn new(syntax: &Syntax, has_groups: bool) -> Result<Self, String> {
        if has_groups && syntax.exact.is_some() {
            return Err("a pattern with a look-around or a back-reference cannot capture".into());
        }
        let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
        let nfa = thompson::Compiler::new()
            .configure(config.nfa_size_limit(Some(AUTOMATON_BYTES_MAX)))
            .build_from_hir(&syntax.regular)
            .map_err(too_large)?;
        let config = DFA::config().cache_capacity(CACHE_BYTES_MAX).skip_cache_capacity_check(true);
        let automaton = Arc::new(DFA::builder().configure(config).build_from_nfa(nfa).map_err(too_large)?);
        let config = meta::Config::new().utf8_empty(false).dfa(false).hybrid_cache_capacity(CACHE_BYTES_MAX);
        let groups = has_groups.then(|| {
            meta::Builder::new().configure(config).build_from_hir(&syntax.regular).map_err(too_large)
        });
        let shared = automaton.clone();
        Ok(Self {
            automaton,
            caches: Pool::new(Box::new(move || shared.create_cache())),
            exact: syntax.exact.clone(),
            groups: groups.transpose()?,
        })
    }

    /// Where a match ends.
    pub fn find(&self, text: &[u8], deadline: &Deadline) -> Result<Option<usize>, Limit> {
        match (self.find_regular(text, deadline)?, &self.exact) {
            (Some(_), Some(exact)) => backtrack::find(exact, text, deadline),
            (end, _) => Ok(end),
        }
    }

    /// The first ten groups of the first match.
    pub fn groups(&self, text: &[u8]) -> Vec<Option<Range<usize>>> {
        let Some(regex) = &self.groups else { return Vec::new() };
        let mut groups = regex.create_captures();
        regex.captures(text, &mut groups);
        groups.iter().take(10).map(|group| Some(group?.range())).collect()
    }

    /// Walks the automaton here, because a search of the library cannot be interrupted.
    fn find_regular(&self, text: &[u8], deadline: &Deadline) -> Result<Option<usize>, Limit> {
        const NEVER: &str = "the automaton may clear its cache any number of times, and quits at no byte";
        let (automaton, cache) = (&*self.automaton, &mut *self.caches.get());
        let mut state = automaton.start_state_forward(cache, &Input::new(text)).expect(NEVER);
        for (number, chunk) in text.chunks(CHUNK_BYTES).enumerate() {
            deadline.spend(chunk.len())?;
            for (at, byte) in chunk.iter().enumerate() {
                state = automaton.next_state(cache, state, *byte).expect(NEVER);
                if state.is_tagged() {
                    if state.is_match() {
                        return Ok(Some(number * CHUNK_BYTES + at));
                    } else if state.is_dead() {
                        return Ok(None);
                    }
                }
            }
        }
        Ok(automaton.next_eoi_state(cache, state).expect(NEVER).is_match().then_some(text.len()))
    }
}

fn too_large(error: impl std::error::Error) -> String {
    format!("the pattern is too large: {error}")
}
