//! Finds in one pass over a text which patterns cannot match it.
//!
//! A *clause* is a set of literals of which every match of a pattern contains one, without regard to case. Each pattern
//! has up to three clauses, and runs only on a text that satisfies them all.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use regex_syntax::hir::{Class, Hir, HirKind};

const CLAUSES_MAX: usize = 3;
const LITERAL_BYTES_MAX: usize = 6;
/// How many alternatives a run of literals may have before it starts anew.
const RUN_MAX: usize = 8;
const CLASS_MAX: usize = 48;

type Literals = BTreeSet<Vec<u8>>;

#[derive(Default)]
pub struct Builder {
    clauses_of: BTreeMap<Vec<u8>, Vec<usize>>,
    clauses: usize,
}

impl Builder {
    /// Returns the numbers of the pattern's clauses.
    pub fn add(&mut self, hir: &Hir) -> Range<usize> {
        let first = self.clauses;
        for clause in clauses(hir, anything()).0 {
            for literal in clause {
                self.clauses_of.entry(literal).or_default().push(self.clauses);
            }
            self.clauses += 1;
        }
        first..self.clauses
    }

    pub fn build(self) -> Result<Prefilter, String> {
        let words = self.clauses.div_ceil(64);
        let (bytes, literals): (Vec<_>, Vec<_>) =
            self.clauses_of.into_iter().partition(|(text, _)| text.len() == 1);
        let mut of_byte = vec![0; 256 * words];
        for (byte, clauses) in bytes {
            for byte in [byte[0], byte[0].to_ascii_uppercase()] {
                set(&mut of_byte[usize::from(byte) * words..], &clauses);
            }
        }
        let (literals, of_literal): (Vec<_>, Vec<_>) = literals.into_iter().unzip();
        let mut builder = AhoCorasick::builder();
        builder.ascii_case_insensitive(true).prefilter(false).kind(Some(AhoCorasickKind::DFA));
        let literals = builder.build(literals).map_err(|error| error.to_string())?;
        Ok(Prefilter { words, of_byte, literals, of_literal })
    }
}

pub struct Prefilter {
    /// The length of a set of clauses, with one bit for each.
    pub words: usize,
    /// For each byte, the set of clauses that it satisfies alone.
    of_byte: Vec<u64>,
    literals: AhoCorasick,
    of_literal: Vec<Vec<usize>>,
}

impl Prefilter {
    /// Sets the bits of the clauses that the text satisfies.
    pub fn scan(&self, text: &[u8], satisfied: &mut [u64]) {
        let mut is_seen = [false; 256];
        for byte in text.iter().map(|byte| usize::from(*byte)) {
            if !std::mem::replace(&mut is_seen[byte], true) {
                satisfied
                    .iter_mut()
                    .zip(&self.of_byte[byte * self.words..])
                    .for_each(|(word, more)| *word |= more);
            }
        }
        for found in self.literals.find_overlapping_iter(text) {
            set(satisfied, &self.of_literal[found.pattern()]);
        }
    }
}

fn set(bits: &mut [u64], numbers: &[usize]) {
    numbers.iter().for_each(|number| bits[number / 64] |= 1 << (number % 64));
}

fn anything() -> Literals {
    [Vec::new()].into()
}

/// The rarest clauses of a pattern that follows one of `before`. If the pattern is only literals, also those.
fn clauses(hir: &Hir, before: Literals) -> (Vec<Literals>, Option<Literals>) {
    let mut walk = Walk { run: before, ended: Vec::new() };
    walk.walk(hir);
    let whole = walk.ended.is_empty().then(|| walk.run.clone());
    walk.end_run();
    let mut clauses: Vec<_> = walk.ended.into_iter().map(|clause| (frequency(&clause), clause)).collect();
    clauses.retain(|(_, clause)| !clause.contains([].as_slice()));
    clauses.sort_by(|a, b| a.0.total_cmp(&b.0));
    clauses.dedup();
    (clauses.into_iter().take(CLAUSES_MAX).map(|(_, clause)| clause).collect(), whole)
}

/// A guess at how often a position of ordinary text begins one of the literals.
fn frequency(clause: &Literals) -> f64 {
    let of_byte = |byte: &u8| match byte {
        b' ' | b'a'..=b'z' => 0.08,
        b'0'..=b'9' | b'.' | b',' | b'-' | b'_' | b'/' => 0.02,
        b'!'..=b'~' | b'\r' | b'\n' => 0.002,
        _ => 0.0002,
    };
    clause.iter().map(|literal| literal.iter().map(of_byte).product::<f64>()).sum()
}

struct Walk {
    /// The text that has matched so far contains one of these, and ends with it unless it has the greatest length.
    run: Literals,
    ended: Vec<Literals>,
}

impl Walk {
    fn end_run(&mut self) {
        self.ended.push(std::mem::replace(&mut self.run, anything()));
    }

    fn append(&mut self, endings: &[Vec<u8>]) {
        let join = |start: &[u8], end: &[u8]| {
            start.iter().chain(end).take(LITERAL_BYTES_MAX).map(u8::to_ascii_lowercase).collect()
        };
        self.run =
            self.run.iter().flat_map(|start| endings.iter().map(move |end| join(start, end))).collect();
    }

    fn walk(&mut self, hir: &Hir) {
        match hir.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => self.append(&[literal.0.to_vec()]),
            HirKind::Class(class) => self.class(class),
            HirKind::Capture(group) => self.walk(&group.sub),
            HirKind::Concat(parts) => parts.iter().for_each(|part| self.walk(part)),
            HirKind::Alternation(branches) => self.alternation(branches),
            HirKind::Repetition(repetition) => {
                if repetition.min > 0 {
                    self.walk(&repetition.sub);
                }
                self.end_run();
            }
        }
    }

    fn class(&mut self, class: &Class) {
        let class = match class {
            Class::Bytes(class) => Some(class.clone()),
            Class::Unicode(class) => class.to_byte_class(),
        };
        let bytes = class.iter().flat_map(|class| class.iter()).flat_map(|range| range.start()..=range.end());
        let bytes: BTreeSet<u8> = bytes.map(|byte| byte.to_ascii_lowercase()).collect();
        if bytes.is_empty() || bytes.len() > CLASS_MAX {
            return self.end_run();
        }
        let is_wide = bytes.len() > RUN_MAX;
        if bytes.len() > 1 && bytes.len() * self.run.len() > RUN_MAX {
            self.end_run();
        }
        self.append(&bytes.into_iter().map(|byte| vec![byte]).collect::<Vec<_>>());
        if is_wide {
            self.end_run();
        }
    }

    fn alternation(&mut self, branches: &[Hir]) {
        if self.run.len() > 2 {
            self.end_run();
        }
        let (branches, wholes): (Vec<_>, Vec<_>) =
            branches.iter().map(|hir| clauses(hir, self.run.clone())).unzip();
        if let Some(wholes) = wholes.into_iter().collect::<Option<Vec<_>>>() {
            self.run = wholes.into_iter().flatten().collect();
            return;
        }
        self.end_run();
        if branches.iter().all(|clauses| !clauses.is_empty()) {
            for rank in 0..branches.iter().map(Vec::len).max().unwrap_or(0) {
                let of_rank = branches.iter().flat_map(|clauses| clauses.get(rank).unwrap_or(&clauses[0]));
                self.ended.push(of_rank.cloned().collect());
            }
        }
    }
}
