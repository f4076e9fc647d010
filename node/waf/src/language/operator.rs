//! The operators of SecLang.

use std::{
    cmp::Ordering,
    net::IpAddr,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use ipnet::IpNet;
use memchr::memmem;
use starling_base::memory::{Lease, patterns};

use super::{Names, Template};
use crate::{
    Limit,
    deadline::Deadline,
    injection,
    pattern::{Pattern, Syntax},
    prefilter,
    transformation::hex,
};

pub enum Operator {
    /// With the numbers of its clauses in the prefilter.
    Pattern(Box<Pattern>, Range<usize>),
    /// A pattern with macros, and the last one that was compiled from it.
    ComputedPattern(Template, Mutex<Option<(Vec<u8>, Arc<Pattern>)>>),
    Phrases {
        automaton: AhoCorasick,
        _lease: Lease,
    },
    Text(Relation, Template),
    Number(fn(Ordering) -> bool, Template),
    Networks(Vec<IpNet>),
    /// Matches a byte that is not allowed.
    ByteRange(Box<[bool; 256]>),
    InvalidUrlEncoding,
    InvalidUtf8,
    SqlInjection,
    CrossSiteScripting,
    Always,
    Never,
}

/// Takes the value and the operand.
type Relation = fn(&[u8], &[u8]) -> bool;

pub(super) struct Context<'a> {
    pub names: &'a mut Names,
    /// A rule that does not run has none. Its patterns and data files are only checked.
    pub prefilter: Option<&'a mut prefilter::Builder>,
    pub captures: bool,
    pub data: &'a dyn Fn(&str) -> Option<&'a [u8]>,
}

impl Operator {
    pub(super) fn parse(text: &str, context: Context) -> Result<Self, String> {
        let (name, operand) = match text.strip_prefix('@') {
            Some(text) => {
                text.split_once(' ').map_or((text, ""), |(name, rest)| (name, rest.trim_start_matches(' ')))
            }
            None => ("rx", text),
        };
        let mut template = || Template::parse(operand, context.names);
        Ok(match name.to_ascii_lowercase().as_str() {
            "rx" if Template::split(operand).is_some() => {
                let (mut sample, mut rest) = (String::new(), operand);
                while let Some((before, _, after)) = Template::split(rest) {
                    (sample, rest) = (sample + before + "0", after);
                }
                Syntax::parse((sample + rest).as_bytes(), false)?;
                if context.captures {
                    return Err("a pattern with a macro cannot capture".into());
                }
                Self::ComputedPattern(template()?, Mutex::default())
            }
            "rx" => {
                let syntax = Syntax::parse(operand.as_bytes(), false)?;
                let Some(prefilter) = context.prefilter else { return Ok(Self::Never) };
                let pattern = Pattern::new(&syntax, context.captures)?;
                Self::Pattern(pattern.into(), prefilter.add(&syntax.regular))
            }
            "pm" => phrases(operand.split_whitespace().map(str::as_bytes).collect())?,
            "pmf" | "pmfromfile" => {
                let mut lines = Vec::new();
                for file in operand.split_whitespace() {
                    let data = (context.data)(file).ok_or_else(|| {
                        format!("the file `{file}` is missing, or its name does not end in `.data`")
                    })?;
                    let data = data.strip_prefix("\u{feff}".as_bytes()).unwrap_or(data);
                    lines.extend(data.split(|byte| matches!(byte, b'\r' | b'\n')));
                }
                lines.retain(|line| !matches!(line.trim_ascii_start(), [] | [b'#', ..]));
                if context.prefilter.is_some() { phrases(lines)? } else { Self::Never }
            }
            "streq" => Self::Text(|value, operand| value == operand, template()?),
            "beginswith" => Self::Text(<[u8]>::starts_with, template()?),
            "endswith" => Self::Text(<[u8]>::ends_with, template()?),
            "contains" => Self::Text(|value, operand| memmem::find(value, operand).is_some(), template()?),
            "within" => Self::Text(|value, operand| memmem::find(operand, value).is_some(), template()?),
            "eq" => Self::Number(Ordering::is_eq, template()?),
            "ge" => Self::Number(Ordering::is_ge, template()?),
            "gt" => Self::Number(Ordering::is_gt, template()?),
            "le" => Self::Number(Ordering::is_le, template()?),
            "lt" => Self::Number(Ordering::is_lt, template()?),
            "ipmatch" => {
                Self::Networks(operand.split(',').map(|text| network(text.trim())).collect::<Result<_, _>>()?)
            }
            "validatebyterange" => {
                Self::ByteRange(byte_range(operand).ok_or("the range of bytes is invalid")?.into())
            }
            "validateurlencoding" => Self::InvalidUrlEncoding,
            "validateutf8encoding" => Self::InvalidUtf8,
            "detectsqli" => Self::SqlInjection,
            "detectxss" => Self::CrossSiteScripting,
            "unconditionalmatch" => Self::Always,
            "geolookup" | "rbl" => {
                context.names.lacks(&format!("@{name}"));
                Self::Never
            }
            _ => return Err(format!("the operator `@{name}` is not supported")),
        })
    }

    pub fn operand(&self) -> Option<&Template> {
        match self {
            Self::ComputedPattern(operand, _) | Self::Text(_, operand) | Self::Number(_, operand) => {
                Some(operand)
            }
            _ => None,
        }
    }

    /// Where the operator matches. The range may be only the end of the match, or the start of the value.
    pub fn find(
        &self,
        value: &[u8],
        operand: &[u8],
        deadline: &Deadline,
    ) -> Result<Option<Range<usize>>, Limit> {
        let whole = |is_match: bool| is_match.then_some(0..0);
        let at = |position: Option<usize>| position.map(|at| at..at);
        Ok(match self {
            Self::Pattern(pattern, _) => at(pattern.find(value, deadline)?),
            Self::ComputedPattern(_, last) => match computed(operand, last) {
                Some(pattern) => at(pattern.find(value, deadline)?),
                None => None,
            },
            Self::Phrases { automaton, .. } => automaton.find(value).map(|found| found.range()),
            Self::Text(holds, _) => whole(holds(value, operand)),
            Self::Number(holds, _) => whole(holds(leading_number(value).cmp(&leading_number(operand)))),
            Self::Networks(networks) => {
                let address = str::from_utf8(value).ok().and_then(|text| text.parse::<IpAddr>().ok());
                whole(
                    address.is_some_and(|address| networks.iter().any(|network| network.contains(&address))),
                )
            }
            Self::ByteRange(is_allowed) => at(value.iter().position(|byte| !is_allowed[usize::from(*byte)])),
            Self::InvalidUrlEncoding => {
                at(memchr::memchr_iter(b'%', value).find(|at| hex(&value[at + 1..], 2).is_none()))
            }
            Self::InvalidUtf8 => at(str::from_utf8(value).err().map(|error| error.valid_up_to())),
            Self::SqlInjection => whole(injection::is_sql(value)),
            Self::CrossSiteScripting => whole(injection::is_script(value)),
            Self::Always => whole(true),
            Self::Never => None,
        })
    }
}

/// As C's `atoll`.
pub fn leading_number(text: &[u8]) -> i64 {
    let (sign, digits) = match text.trim_ascii_start() {
        [b'-', digits @ ..] => (-1, digits),
        [b'+', digits @ ..] | digits => (1, digits),
    };
    let digits = digits.iter().map_while(|digit| char::from(*digit).to_digit(10));
    sign * digits.fold(0_i64, |number, digit| number.saturating_mul(10).saturating_add(digit.into()))
}

fn computed(source: &[u8], last: &Mutex<Option<(Vec<u8>, Arc<Pattern>)>>) -> Option<Arc<Pattern>> {
    let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
    if last.as_ref().is_none_or(|(known, _)| known != source) {
        let pattern = patterns::accepted(|| Pattern::new(&Syntax::parse(source, false)?, false)).ok()?;
        *last = Some((source.to_vec(), pattern.into()));
    }
    last.as_ref().map(|(_, pattern)| pattern.clone())
}

fn phrases(phrases: Vec<&[u8]>) -> Result<Operator, String> {
    let mut builder = AhoCorasick::builder();
    builder.ascii_case_insensitive(true).prefilter(false).kind(Some(AhoCorasickKind::ContiguousNFA));
    let automaton = builder.build(phrases).map_err(|error| error.to_string())?;
    Ok(Operator::Phrases { _lease: patterns::admit(automaton.memory_usage() as u64)?, automaton })
}

fn network(text: &str) -> Result<IpNet, String> {
    text.parse().or(text.parse::<IpAddr>().map(IpNet::from)).map_err(|_| format!("`{text}` is not a network"))
}

fn byte_range(list: &str) -> Option<[bool; 256]> {
    let mut is_allowed = [false; 256];
    for range in list.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let byte = |text: &str| text.trim().parse::<u8>().ok().map(usize::from);
        is_allowed.get_mut(byte(first)?..=byte(last)?)?.fill(true);
    }
    Some(is_allowed)
}
