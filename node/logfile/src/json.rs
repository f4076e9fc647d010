//! Lines that are JSON objects. They are read in one pass, without a tree.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor},
};

use crate::names::{Field, Name, Values};

pub(crate) struct Object {
    pub values: Values,
    /// Docker's `log` and `stream`.
    pub wrapped: (Option<String>, String),
}

/// The text borrows from the line unless it has escapes.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Where a value stands.
#[derive(Clone, Copy)]
enum Place {
    Top,
    /// Caddy's object, or nginx's request line.
    Request,
    Headers,
    Value(Name),
}

struct Collector<'a>(&'a mut Object, Place);

pub(crate) fn parse(line: &str) -> Option<Object> {
    let mut object = Object { values: Values::new(), wrapped: Default::default() };
    let mut input = serde_json::Deserializer::from_str(line);
    Collector(&mut object, Place::Top).deserialize(&mut input).ok()?;
    input.end().ok().map(|()| object)
}

impl<'de> DeserializeSeed<'de> for Collector<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Collector<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self(object, place) = self;
        if matches!(place, Place::Request) {
            object.values.set(Field::Scheme, "http");
        }
        while let Some(Key(key)) = members.next_key()? {
            let named = |name| Name::of(name).map(Place::Value);
            let inner = match (place, &*key) {
                (Place::Top, "log" | "stream") => {
                    if let serde_json::Value::String(text) = members.next_value()? {
                        if key == "log" { object.wrapped.0 = Some(text) } else { object.wrapped.1 = text }
                    }
                    continue;
                }
                (Place::Top, "request") => Some(Place::Request),
                (Place::Request, "headers") => Some(Place::Headers),
                (Place::Request, "tls") => {
                    object.values.set(Field::Scheme, "https");
                    None
                }
                (Place::Top | Place::Request, name) => named(name),
                (Place::Headers, "User-Agent") => named("user_agent"),
                (Place::Headers, "Referer") => named("referer"),
                _ => None,
            };
            match inner {
                Some(place) => members.next_value_seed(Collector(object, place))?,
                None => members.next_value().map(|IgnoredAny| ())?,
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Collector(self.0, self.1))?.is_some() {}
        Ok(())
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        match self.1 {
            Place::Value(name) => self.0.values.offer(name, text),
            Place::Request => self.0.values.set(Field::RequestLine, text),
            Place::Top | Place::Headers => {}
        }
        Ok(())
    }

    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<(), E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<(), E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<(), E> {
        self.visit_str(&number.to_string())
    }

    fn visit_bool<E: serde::de::Error>(self, is_so: bool) -> Result<(), E> {
        self.visit_str(if is_so { "true" } else { "false" })
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}
