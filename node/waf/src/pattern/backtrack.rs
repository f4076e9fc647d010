//! Matches the few patterns with look-arounds or back-references, in a number of steps that is linear in the text.
//!
//! It runs only where the pattern without them has matched. If the steps do not suffice, that match stands.

use std::ops::Range;

use regex_automata::util::look::{Look, LookMatcher};
use regex_syntax::hir::{Capture, Class, Dot, Hir, HirKind, Repetition};

use super::pcre::{self, GROUP, REFERENCE};
use crate::{Limit, deadline::Deadline};

/// A pattern may take [`STEPS_MIN`] steps, and so many more for each byte. Beyond that it counts as matched.
const STEPS_PER_BYTE: usize = 64;
const STEPS_MIN: usize = 20_000;
/// Bounds the stack.
const DEPTH_MAX: usize = 200;

/// A regular pattern that matches wherever `hir` does.
pub fn relax(hir: &Hir) -> Hir {
    match hir.kind() {
        HirKind::Capture(group) => match pcre::kind(group.name.as_deref()).0 {
            GROUP => relax(&group.sub),
            REFERENCE => Hir::repetition(Repetition {
                min: 0,
                max: None,
                greedy: true,
                sub: Hir::dot(Dot::AnyByte).into(),
            }),
            _ => Hir::empty(),
        },
        HirKind::Repetition(repetition) => Hir::repetition(repetition.with(relax(&repetition.sub))),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(relax).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(relax).collect()),
        _ => hir.clone(),
    }
}

/// Where the first match ends. A back-reference ignores case.
pub fn find(hir: &Hir, text: &[u8], deadline: &Deadline) -> Result<Option<usize>, Limit> {
    let steps = STEPS_MIN + STEPS_PER_BYTE * text.len();
    let mut search = Search { text, groups: Default::default(), steps, depth: 0, deadline };
    for start in 0..=text.len() {
        let mut end = start;
        match search.run(hir, start, &mut |_, at| {
            end = at;
            Ok(true)
        }) {
            Ok(false) => {}
            Err(Limit::Time) => return Err(Limit::Time),
            Ok(true) | Err(_) => return Ok(Some(end)),
        }
    }
    Ok(None)
}

struct Search<'a> {
    text: &'a [u8],
    groups: [Range<usize>; 10],
    steps: usize,
    depth: usize,
    deadline: &'a Deadline<'a>,
}

/// Matches the rest of the pattern at a position.
type Then<'a, 'b> = &'b mut dyn FnMut(&mut Search<'a>, usize) -> Result<bool, Limit>;

impl<'a> Search<'a> {
    fn spend(&mut self, steps: usize) -> Result<(), Limit> {
        self.steps = self.steps.checked_sub(steps).filter(|_| self.depth < DEPTH_MAX).ok_or(Limit::Depth)?;
        self.deadline.spend(steps)
    }

    fn run(&mut self, hir: &Hir, at: usize, then: Then<'a, '_>) -> Result<bool, Limit> {
        self.spend(1)?;
        self.depth += 1;
        let is_match = match hir.kind() {
            HirKind::Empty => then(self, at)?,
            HirKind::Literal(literal) => {
                self.text[at..].starts_with(&literal.0) && then(self, at + literal.0.len())?
            }
            HirKind::Class(class) => self.is_in(class, at) && then(self, at + 1)?,
            HirKind::Look(look) => {
                let holds = |look| LookMatcher::new().matches(look, self.text, at);
                Look::from_repr(look.as_repr()).is_some_and(holds) && then(self, at)?
            }
            HirKind::Repetition(repetition) => match repetition.sub.kind() {
                HirKind::Class(class) => self.repeat_class(repetition, class, at, then)?,
                _ => self.repeat(repetition, 0, at, then)?,
            },
            HirKind::Capture(group) => self.group(group, at, then)?,
            HirKind::Concat(parts) => self.concat(parts, at, then)?,
            HirKind::Alternation(parts) => any(parts, |part| self.run(part, at, then))?,
        };
        self.depth -= 1;
        Ok(is_match)
    }

    fn is_in(&self, class: &Class, at: usize) -> bool {
        self.text.get(at).is_some_and(|byte| match class {
            Class::Bytes(class) => class.iter().any(|range| (range.start()..=range.end()).contains(byte)),
            Class::Unicode(class) => {
                class.iter().any(|range| (range.start()..=range.end()).contains(&char::from(*byte)))
            }
        })
    }

    fn concat(&mut self, parts: &[Hir], at: usize, then: Then<'a, '_>) -> Result<bool, Limit> {
        match parts.split_first() {
            Some((first, rest)) => self.run(first, at, &mut |search, at| search.concat(rest, at, then)),
            None => then(self, at),
        }
    }

    /// Takes no stack for each byte.
    fn repeat_class(
        &mut self,
        counts: &Repetition,
        class: &Class,
        at: usize,
        then: Then<'a, '_>,
    ) -> Result<bool, Limit> {
        let max = counts.max.map_or(usize::MAX, |max| max as usize);
        let count = (at..).take(max).take_while(|at| self.is_in(class, *at)).count();
        self.spend(count)?;
        any(at + counts.min as usize..=at + count, |end| then(self, end))
    }

    fn repeat(
        &mut self,
        counts: &Repetition,
        count: u32,
        at: usize,
        then: Then<'a, '_>,
    ) -> Result<bool, Limit> {
        if count >= counts.min && then(self, at)? {
            return Ok(true);
        }
        Ok(counts.max != Some(count)
            && self.run(&counts.sub, at, &mut |search, end| {
                Ok((end > at || count < counts.min) && search.repeat(counts, count + 1, end, then)?)
            })?)
    }

    fn group(&mut self, group: &Capture, at: usize, then: Then<'a, '_>) -> Result<bool, Limit> {
        match pcre::kind(group.name.as_deref()) {
            (GROUP, number) if number >= self.groups.len() => self.run(&group.sub, at, then),
            (GROUP, number) => self.run(&group.sub, at, &mut |search, end| {
                let before = std::mem::replace(&mut search.groups[number], at..end);
                let is_match = then(search, end);
                search.groups[number] = before;
                is_match
            }),
            (REFERENCE, number) => {
                let earlier = &self.text[self.groups[number].clone()];
                self.spend(earlier.len())?;
                let here = self.text.get(at..at + earlier.len());
                Ok(here.is_some_and(|here| here.eq_ignore_ascii_case(earlier))
                    && then(self, at + earlier.len())?)
            }
            (kind, _) => {
                let is_there = if kind.ends_with("ahead") {
                    self.run(&group.sub, at, &mut |_, _| Ok(true))?
                } else {
                    let first = at.saturating_sub(group.sub.properties().maximum_len().unwrap_or(at));
                    any(first..=at, |start| self.run(&group.sub, start, &mut |_, end| Ok(end == at)))?
                };
                Ok(is_there != kind.starts_with("not") && then(self, at)?)
            }
        }
    }
}

fn any<T>(
    items: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> Result<bool, Limit>,
) -> Result<bool, Limit> {
    for item in items {
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
