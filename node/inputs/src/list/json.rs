//! Lists in JSON, or in lines of it. A text gives its addresses, or else its AS numbers, or else the names in its arrays.

use serde_json::{Map, Value};

use super::{
    names::{NOT_A_COUNTRY, with_joined_systems},
    reading::{Listed, Stance},
    words::{ENDS, Span, Word},
};
use crate::table::{mentions, quoted};

/// The members with these words in their keys describe a list or an entry.
const REMARKS: &str = "comment description note notes version meta metadata";
const NAMES: &str = "domains hosts hostnames countries entries list";

#[derive(Clone, Copy, PartialEq)]
enum Wanted {
    Addresses,
    Systems,
    Names,
}

struct Reader {
    listed: Listed,
    wanted: Wanted,
    has_empty_array: bool,
}

pub(super) fn read(text: &str) -> Result<Listed, String> {
    let mut has_empty_array = false;
    for wanted in [Wanted::Addresses, Wanted::Systems, Wanted::Names] {
        let mut reader = Reader { listed: Listed::default(), wanted, has_empty_array };
        for value in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
            let value = value.map_err(|error| format!("it is not JSON: {error}"))?;
            let has_error =
                |key| value[key].is_string() || value[key].is_object() || !value[key][0].is_null();
            if (has_error("error") && value["error"] != "")
                || has_error("errors")
                || value["success"] == false
            {
                return Err(format!("it reports an error: {}", quoted(&value.to_string())));
            }
            reader.visit("", &value, None)?;
        }
        if !reader.listed.entries.is_empty() {
            return Ok(reader.listed);
        }
        has_empty_array = reader.has_empty_array;
    }
    has_empty_array
        .then(Listed::default)
        .ok_or_else(|| format!("its JSON has no entry: {}", quoted(text.trim())))
}

impl Reader {
    fn visit(&mut self, key: &str, value: &Value, stance: Option<Stance>) -> Result<(), String> {
        let stance = Stance::of(key).or(stance);
        match value {
            Value::Array(items) => {
                self.has_empty_array |= items.is_empty();
                self.read_items(key, items, stance)?;
                items.iter().try_for_each(|item| self.visit("", item, stance))
            }
            Value::Object(members) => self.read_object(members, stance),
            _ => Ok(()),
        }
    }

    fn read_items(&mut self, key: &str, items: &[Value], stance: Option<Stance>) -> Result<(), String> {
        let words = || items.iter().filter_map(|item| Some((item, word_of(item)?)));
        let is_wanted = match self.wanted {
            Wanted::Addresses => words().any(|(_, word)| matches!(word, Word::Addresses(_))),
            Wanted::Systems => mentions(key, "asn asns"),
            Wanted::Names => key.is_empty() || mentions(key, NAMES) || Stance::of(key).is_some(),
        };
        for (item, word) in words().filter(|_| is_wanted) {
            match word {
                Word::Addresses(span) => self.add(span.entry(), stance),
                Word::Host(entry) | Word::System(entry) => self.add(entry, stance),
                Word::Number(entry) if self.wanted == Wanted::Systems => self.add(entry, stance),
                Word::Country(entry) if self.wanted == Wanted::Names => self.add(entry, stance),
                Word::Plain(word) if word == "uk" => self.listed.doubt(|| format!("it {NOT_A_COUNTRY}")),
                Word::Mistyped => return Err(format!("{} is a mistyped address", quoted(&item.to_string()))),
                _ => self.listed.skip(|| quoted(item.as_str().unwrap_or(&item.to_string()))),
            }
        }
        Ok(())
    }

    fn read_object(&mut self, members: &Map<String, Value>, stance: Option<Stance>) -> Result<(), String> {
        let stated =
            ["action", "mode", "policy"].iter().find_map(|key| Stance::of(members.get(*key)?.as_str()?));
        let (stance, count) = (stated.or(stance), self.listed.entries.len());
        let mut own = Vec::new();
        for (key, value) in members.iter().filter(|(key, _)| !mentions(key, REMARKS)) {
            match (self.wanted, Span::parse(key), word_of(value)) {
                (Wanted::Addresses, Some(span), _) => {
                    self.add(span.entry(), value.as_str().and_then(Stance::of).or(stance));
                }
                (Wanted::Addresses, _, Some(Word::Addresses(span))) => own.push((key, span)),
                (Wanted::Addresses, _, Some(Word::Mistyped))
                    if mentions(key, "ip cidr address network prefix") =>
                {
                    return Err(format!("{} is a mistyped address", quoted(&value.to_string())));
                }
                (Wanted::Systems, _, Some(Word::Number(entry) | Word::System(entry)))
                    if mentions(key, "asn") =>
                {
                    self.add(entry, stance);
                }
                _ => self.visit(key, value, stance)?,
            }
        }
        // An address beside a list is that of its sender or its reader.
        if self.listed.entries.len() > count {
            own.iter().for_each(|(key, _)| self.listed.skip(|| format!("the member {}", quoted(key))));
            return Ok(());
        }
        let named =
            |words| own.iter().find(|(key, _)| mentions(key, words)).and_then(|(_, span)| span.single());
        let mask = members.iter().find(|(key, _)| mentions(key, "prefix prefixlen mask netmask cidr"));
        let masked = own.iter().find(|(key, _)| !mentions(key, "mask netmask")).zip(mask).and_then(
            |(own, (_, mask))| {
                Span::parse(&format!("{}/{}", own.1.single()?, mask.to_string().trim_matches(['"', '/'])))
            },
        );
        let range = named(ENDS[0]).zip(named(ENDS[1])).and_then(|(first, last)| Span::between(first, last));
        match (range.or(masked), &own[..]) {
            (Some(span), _) => self.add(span.entry(), stance),
            (None, [(one, a), (other, b), more @ ..])
                if a != b && (a.0.is_ipv4() == b.0.is_ipv4() || !more.is_empty()) =>
            {
                return Err(format!("an object has addresses in both {} and {}", quoted(one), quoted(other)));
            }
            (None, _) => own.iter().take(2).for_each(|(_, span)| self.add(span.entry(), stance)),
        }
        Ok(())
    }

    fn add(&mut self, entry: String, stance: Option<Stance>) {
        self.listed.take(stance, || format!("the entry {entry}"));
        self.listed.entries.push(entry);
    }
}

fn word_of(value: &Value) -> Option<Word> {
    match value {
        Value::String(text) => Some(Word::of(&with_joined_systems(text.trim()))),
        Value::Number(number) => Some(Word::of(&number.to_string())),
        _ => None,
    }
}
