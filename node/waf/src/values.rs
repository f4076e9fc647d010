//! The values of the variables that come from the request.

use std::borrow::Cow;

use crate::{
    Limit, Part, Request,
    body::{self, Error, Format, Item, Items},
    language::Variable,
    texts::{Text, Texts},
    transformation::percent_decode,
};

/// A variable and a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Place {
    pub variable: Variable,
    pub name: Text,
}

impl Place {
    pub fn of(variable: Variable) -> Self {
        Self { variable, name: Text::EMPTY }
    }

    /// Makes the part that an exclusion names for such a place.
    pub fn part(self) -> Option<fn(String) -> Part> {
        use Variable::*;
        match self.variable {
            Args | ArgsNames | ArgsGet | ArgsGetNames | ArgsPost | ArgsPostNames => Some(Part::Parameter),
            Files | FilesNames | MultipartPartHeaders => Some(Part::Parameter),
            Cookies | CookiesNames => Some(Part::Cookie),
            Headers | HeadersNames => Some(Part::Header),
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Value {
    pub place: Place,
    pub text: Text,
    /// The place in the request that a rule derived this value from, or else `place`.
    pub source: Place,
}

impl Value {
    pub fn new(place: Place, text: Text) -> Self {
        Self { place, text, source: place }
    }
}

pub struct Values<'a> {
    pub texts: Texts<'a>,
    /// By variable.
    lists: Vec<Vec<Value>>,
    pub format: Option<Format>,
    content_type: &'a [u8],
    pub exceeded: Option<Limit>,
}

impl<'a> Values<'a> {
    /// Has all that precedes the body.
    pub fn new(request: &Request<'a>, protocol: &'a str, arguments_max: usize) -> Self {
        let lists = vec![Vec::new(); Variable::ALL.len()];
        let mut values = Self { texts: Texts::new(), lists, format: None, content_type: b"", exceeded: None };
        let (path, query) = split_target(request.target);
        let decoded = percent_decode(path);
        let basename = decoded.rsplit(|byte| matches!(byte, b'/' | b'\\')).next().unwrap_or_default();
        values.set(Variable::Basename, basename.to_vec());
        values.set(Variable::Filename, decoded);
        values.set(Variable::Uri, percent_decode(request.target));
        values.set(Variable::UriRaw, request.target);
        values.set(Variable::QueryString, query);
        values.set(Variable::Method, request.method.as_bytes());
        values.set(Variable::Protocol, protocol.as_bytes());
        values.set(
            Variable::Line,
            [request.method.as_bytes(), request.target, protocol.as_bytes()].join(&b' '),
        );
        values.set(Variable::RemoteAddr, request.client.to_canonical().to_string().into_bytes());
        for (name, value) in request.fields {
            values.add_field(name, value);
        }
        values.set_format(values.format);
        values.add_items(
            Format::UrlEncoded,
            query,
            arguments_max,
            [Variable::ArgsGet, Variable::ArgsGetNames],
        );
        values
    }

    pub fn of(&self, variable: Variable) -> &[Value] {
        &self.lists[variable as usize]
    }

    pub fn set_format(&mut self, format: Option<Format>) {
        self.format = format;
        self.set(Variable::BodyProcessor, format.map_or("", Format::name).as_bytes());
    }

    pub fn add_body(&mut self, request: &Request<'a>, arguments_max: usize) {
        let mut body = request.body;
        // An escape that is cut off would look like an invalid one.
        if request.is_truncated
            && let [start @ .., b'%'] | [start @ .., b'%', _] = body
        {
            body = start;
        }
        if !body.is_empty() {
            self.set(Variable::Body, body);
        }
        self.set(Variable::BodyLength, body.len().to_string().into_bytes());
        let lists = [Variable::ArgsPost, Variable::ArgsPostNames];
        let error = match self.format.and_then(|format| self.add_items(format, body, arguments_max, lists)) {
            Some(Error::Incomplete) if !request.is_truncated => "the body ends too early",
            Some(Error::Malformed(reason)) => reason,
            _ => "",
        };
        self.set(Variable::BodyError, if error.is_empty() { b"0" } else { b"1" });
        self.set(Variable::BodyErrorMessage, error.as_bytes());
    }

    fn add_field(&mut self, name: &'a [u8], value: &'a [u8]) {
        self.add_pair([Variable::Headers, Variable::HeadersNames], name.into(), value.into());
        if name.eq_ignore_ascii_case(b"cookie") {
            for cookie in
                value.trim_ascii_end().split(|byte| *byte == b';').filter(|cookie| !cookie.is_empty())
            {
                let (name, value) = body::split(cookie, b'=').unwrap_or((cookie, b""));
                self.add_pair(
                    [Variable::Cookies, Variable::CookiesNames],
                    name.trim_ascii_start().into(),
                    value.into(),
                );
            }
        } else if name.eq_ignore_ascii_case(b"content-type") {
            let is = |kind: &str| {
                value.get(..kind.len()).is_some_and(|start| start.eq_ignore_ascii_case(kind.as_bytes()))
            };
            if is("application/x-www-form-urlencoded") {
                self.format = Some(Format::UrlEncoded);
            } else if is("multipart/form-data") {
                (self.format, self.content_type) = (Some(Format::Multipart), value);
            }
        }
    }

    /// Arguments also go into `lists`.
    fn add_items(
        &mut self,
        format: Format,
        input: &'a [u8],
        count_max: usize,
        lists: [Variable; 2],
    ) -> Option<Error> {
        let mut items = Items::new(count_max, input);
        let error = items.parse(format, self.content_type, input).err();
        for Item { variable, name, value } in items.items {
            match variable {
                Variable::Args => {
                    let (name, text) = self.add_pair([Variable::Args, Variable::ArgsNames], name, value);
                    self.add(lists[0], name, text);
                    self.add(lists[1], name, name);
                }
                Variable::Files => _ = self.add_pair([Variable::Files, Variable::FilesNames], name, value),
                _ => {
                    let (name, text) = (self.texts.add(name), self.texts.add(value));
                    self.add(variable, name, text);
                }
            }
        }
        let size = |value: &Value| self.texts[value.place.name].len() + self.texts[value.text].len();
        let size: usize = self.of(Variable::Args).iter().map(size).sum();
        self.set(Variable::ArgsCombinedSize, size.to_string().into_bytes());
        self.set(Variable::FilesCombinedSize, items.file_bytes.to_string().into_bytes());
        if let Some(Error::Exceeded(limit)) = error {
            self.exceeded = Some(limit);
        }
        error
    }

    fn add_pair(
        &mut self,
        [values, names]: [Variable; 2],
        name: Cow<'a, [u8]>,
        value: Cow<'a, [u8]>,
    ) -> (Text, Text) {
        let (name, text) = (self.texts.add(name), self.texts.add(value));
        self.add(values, name, text);
        self.add(names, name, name);
        (name, text)
    }

    fn add(&mut self, variable: Variable, name: Text, text: Text) {
        self.lists[variable as usize].push(Value::new(Place { variable, name }, text));
    }

    fn set(&mut self, variable: Variable, bytes: impl Into<Cow<'a, [u8]>>) {
        let text = self.texts.add(bytes);
        self.lists[variable as usize].clear();
        self.add(variable, Text::EMPTY, text);
    }
}

/// The path and the query.
pub fn split_target(target: &[u8]) -> (&[u8], &[u8]) {
    body::split(target, b'?').unwrap_or((target, b""))
}
