//! Regular expressions whose search takes linear time and can be interrupted.

mod backtrack;
mod pcre;

use std::ops::Range;

use regex_automata::{
    Input,
    hybrid::dfa::{Cache, DFA},
    meta,
    nfa::thompson::{self, WhichCaptures},
    util::pool::Pool,
};
use regex_syntax::hir::Hir;
use starling_base::memory::{
    Lease,
    patterns::{self, Scratch},
};

use crate::{Limit, deadline::Deadline};

const AUTOMATON_BYTES_MAX: usize = 2 << 20;
/// For each pattern and thread. A full cache is cleared.
const CACHE_BYTES_MAX: usize = 256 << 10;
const CHUNK_BYTES: usize = 256;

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
    automaton: DFA,
    caches: Pool<Scratch<Cache>>,
    exact: Option<Hir>,
    /// Only if a rule reads the groups.
    groups: Option<meta::Regex>,
    group_caches: Pool<Scratch<meta::Cache>>,
    _lease: Lease,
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
        let automaton = DFA::builder().configure(config).build_from_nfa(nfa).map_err(too_large)?;
        let config = meta::Config::new().utf8_empty(false).dfa(false).hybrid_cache_capacity(CACHE_BYTES_MAX);
        let groups = has_groups.then(|| {
            meta::Builder::new().configure(config).build_from_hir(&syntax.regular).map_err(too_large)
        });
        let groups = groups.transpose()?;
        let bytes = automaton.get_nfa().memory_usage() + groups.as_ref().map_or(0, meta::Regex::memory_usage);
        Ok(Self {
            automaton,
            caches: Pool::new(Scratch::default),
            exact: syntax.exact.clone(),
            groups,
            group_caches: Pool::new(Scratch::default),
            _lease: patterns::admit((bytes + size_of::<Self>()) as u64)?,
        })
    }

    /// Where a match ends.
    pub fn find(&self, text: &[u8], deadline: &Deadline) -> Result<Option<usize>, Limit> {
        let search = |cache: &mut Cache| self.find_regular(cache, text, deadline);
        let end = self.caches.get().search(|| self.automaton.create_cache(), Cache::memory_usage, search)?;
        match (end, &self.exact) {
            (Some(_), Some(exact)) => backtrack::find(exact, text, deadline),
            (end, _) => Ok(end),
        }
    }

    /// The first ten groups of the first match.
    pub fn groups(&self, text: &[u8]) -> Vec<Option<Range<usize>>> {
        let Some(regex) = &self.groups else { return Vec::new() };
        let mut groups = regex.create_captures();
        let search =
            |cache: &mut meta::Cache| regex.search_captures_with(cache, &Input::new(text), &mut groups);
        self.group_caches.get().search(|| regex.create_cache(), meta::Cache::memory_usage, search);
        groups.iter().take(10).map(|group| Some(group?.range())).collect()
    }

    /// Walks the automaton here, because a search of the library cannot be interrupted.
    fn find_regular(
        &self,
        cache: &mut Cache,
        text: &[u8],
        deadline: &Deadline,
    ) -> Result<Option<usize>, Limit> {
        const NEVER: &str = "the automaton may clear its cache any number of times, and quits at no byte";
        let automaton = &self.automaton;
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
