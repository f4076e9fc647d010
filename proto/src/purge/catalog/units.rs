//! A value as units that merge by themselves: an observed-remove map without tombstones.
//!
//! Each unit has the dot of the change that set it. If only one of two versions has a unit, the other has either removed it
//! or never known its dot. The value lists the dots in the order of its units, as runs of `WRITER.GENERATION*COUNT`, where
//! earlier releases skip them: in a last line `@dots …`, or in the member `dots`.
//!
//! The older dots of the value's lineage follow as `older FLOOR DOT…`, which earlier releases take for the runs of no unit. They
//! leave them out when they change the value, and the lineage is then what the time holds.

use std::collections::BTreeMap;

use super::lineage::{Dot, Lineage, Writer};
use crate::purge::kinds::Unit;

const DOTS_LINE: &str = "@dots ";
const DOTS_MEMBER: &str = "\"dots\"";
const OLDER: &str = " older ";

/// The content and the dot of each unit, by name. A unit from a plain change has no dot.
#[derive(Default)]
pub(super) struct Units<'a>(BTreeMap<&'a str, (String, Option<Dot>)>);

impl<'a> Units<'a> {
    /// None if this value merges only as a whole.
    pub fn parse(unit: Unit, value: Option<&'a str>) -> Option<Self> {
        let (mut units, mut dots) = (Vec::new(), "");
        match unit {
            Unit::Latest | Unit::Whole => return None,
            Unit::Lines => {
                let mut attribute = "";
                for line in value.unwrap_or_default().lines() {
                    match line.strip_prefix(DOTS_LINE) {
                        Some(runs) => dots = runs,
                        None if line.starts_with('@') => attribute = line,
                        None => units.push((line, attribute.to_owned())),
                    }
                }
            }
            Unit::Members(map) => {
                let mut rest = String::new();
                for (name, text) in members(value?)? {
                    if name == DOTS_MEMBER {
                        dots = text.trim_matches('"');
                    } else if name.trim_matches('"') == map {
                        units.extend(members(text)?.into_iter().map(|(name, text)| (name, text.to_owned())));
                    } else {
                        rest.extend([name, ":", text, ","]);
                    }
                }
                units.insert(0, ("", rest));
            }
        }
        let mut dots = dots.split(' ').flat_map(parse_run);
        Some(Self(units.into_iter().map(|(name, text)| (name, (text, dots.next().flatten()))).collect()))
    }

    pub fn render(&self, unit: Unit, lineage: &Lineage) -> Option<String> {
        let mut units = Vec::from_iter(self.0.iter().map(|(name, (text, dot))| (text.as_str(), *dot, *name)));
        if unit == Unit::Lines {
            units.sort_unstable();
        }
        let runs = units.chunk_by(|one, next| one.1 == next.1).map(|run| render_run(run[0].1, run.len()));
        let mut dots = Vec::from_iter(runs).join(" ");
        let older = lineage.older();
        if let Some(Lineage { dots: older, floor }) = &older {
            let words = [*floor].into_iter().chain(older.iter().copied().map(Some));
            dots.extend([OLDER, &Vec::from_iter(words.map(|dot| render_run(dot, 1))).join(" ")]);
        }
        if let Unit::Members(map) = unit {
            let ((rest, ..), named) = units.split_first()?;
            let named =
                Vec::from_iter(named.iter().map(|(text, _, name)| format!("{name}:{text}"))).join(",");
            return Some(format!("{{{rest}\"{map}\":{{{named}}},{DOTS_MEMBER}:\"{dots}\"}}"));
        }
        let (mut text, mut current) = (String::new(), "");
        for &(attribute, _, line) in &units {
            if std::mem::replace(&mut current, attribute) != attribute {
                text.extend([attribute, "\n"]);
            }
            text.extend([line, "\n"]);
        }
        // A removal from a plain value must not make it longer.
        if units.iter().any(|(_, dot, _)| dot.is_some() || older.is_some()) {
            text.extend([DOTS_LINE, &dots, "\n"]);
        }
        (!text.is_empty()).then_some(text)
    }

    /// Gives `dot` to the units that differ from those `before`. The others keep theirs.
    pub fn mark(&mut self, before: &Self, dot: Dot) {
        for (name, (text, own)) in &mut self.0 {
            *own = before.0.get(name).filter(|(old, _)| old == text).map_or(Some(dot), |(_, old)| *old);
        }
    }

    /// Merges an earlier, concurrent version. Returns the units that both have changed, in which this one wins.
    pub fn merge(
        &mut self,
        earlier: Self,
        this_knew: impl Fn(Option<Dot>) -> bool,
        earlier_knew: impl Fn(Option<Dot>) -> bool,
    ) -> Vec<&'a str> {
        self.0.retain(|name, (_, dot)| earlier.0.contains_key(name) || !earlier_knew(*dot));
        let mut lost = Vec::new();
        for (name, unit) in earlier.0.into_iter().filter(|(_, (_, dot))| !this_knew(*dot)) {
            match self.0.get(name).filter(|(_, dot)| !earlier_knew(*dot)) {
                Some((text, _)) => lost.extend((*text != unit.0).then(|| name.trim_matches('"'))),
                None => drop(self.0.insert(name, unit)),
            }
        }
        lost
    }
}

/// The older dots of a value's lineage. It parses no units, since every change of a long list asks for them.
pub(super) fn older_dots(unit: Unit, value: &str) -> Option<Lineage> {
    let dots = match unit {
        Unit::Latest | Unit::Whole => return None,
        Unit::Lines => value.lines().next_back()?.strip_prefix(DOTS_LINE)?,
        Unit::Members(_) => {
            members(value)?.into_iter().find(|(name, _)| *name == DOTS_MEMBER)?.1.trim_matches('"')
        }
    };
    let mut words = dots.split_once(OLDER)?.1.split(' ').map(parse_dot);
    Some(Lineage { floor: words.next()?, dots: words.flatten().collect() })
}

fn parse_run(run: &str) -> impl Iterator<Item = Option<Dot>> + use<> {
    let (dot, count) = run.split_once('*').unwrap_or((run, "1"));
    std::iter::repeat_n(parse_dot(dot), count.parse().unwrap_or(1))
}

fn parse_dot(word: &str) -> Option<Dot> {
    let (writer, generation) = word.split_once('.')?;
    Some(Dot { writer: Writer(u32::from_str_radix(writer, 16).ok()?), generation: generation.parse().ok()? })
}

fn render_run(dot: Option<Dot>, count: usize) -> String {
    let dot = dot.map_or_else(|| "-".to_owned(), |dot| format!("{:06x}.{}", dot.writer.0, dot.generation));
    if count == 1 { dot } else { format!("{dot}*{count}") }
}

/// Splits a JSON object into the texts of its names and values.
fn members(object: &str) -> Option<Vec<(&str, &str)>> {
    let text = object.trim().strip_prefix('{')?.strip_suffix('}')?;
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    let (mut is_quoted, mut is_escaped) = (false, false);
    for (at, byte) in text.bytes().chain(*b",").enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            b':' | b',' if depth == 0 => parts.push(text[std::mem::replace(&mut start, at + 1)..at].trim()),
            _ => {}
        }
    }
    (start > text.len()).then(|| parts.as_chunks().0.iter().map(|&[name, value]| (name, value)).collect())
}
