//! Texts and conditions that depend on the request, as expressions. What is constant is computed here.

use std::rc::Rc;

use starling_rules::language::quote;

/// Longer expressions count as unknown. A rule joins several, and may have 64 KiB.
pub(super) const BYTES_MAX: usize = 24 << 10;
/// A longer list is split among rules.
const CHUNK_BYTES: usize = 12 << 10;

/// Why rules cannot compute something.
#[derive(Clone, PartialEq)]
pub(super) struct Doubt {
    pub why: Rc<str>,
    /// It depends on the client's address.
    pub reads_address: bool,
}

#[derive(Clone, PartialEq)]
pub(super) enum Test {
    Is(bool),
    /// It binds at least as tightly as `and`.
    Expression(String),
    Unknown(Doubt),
}

#[derive(Clone, PartialEq)]
pub(super) enum Part {
    Text(Rc<str>),
    Field {
        expression: Rc<str>,
        /// It comes from the decoded path, and needs escapes in a URL.
        is_decoded: bool,
        /// It is known to begin with this.
        start: Rc<str>,
    },
    /// The first case that holds counts. The last one always holds.
    Choice(Rc<[(Test, Value)]>),
    Unknown(Doubt),
}

/// No text is empty or follows another, and an unknown part stands alone.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Value(Vec<Part>);

impl<T: Into<Rc<str>>> From<T> for Doubt {
    fn from(why: T) -> Self {
        Self { why: why.into(), reads_address: false }
    }
}

impl Doubt {
    pub fn of_address(mut self, reads_address: bool) -> Self {
        self.reads_address |= reads_address;
        self
    }
}

impl Test {
    pub fn of(expression: impl Into<String>) -> Self {
        Self::Expression(expression.into())
    }

    pub fn not(self) -> Self {
        match self {
            Self::Is(holds) => Self::Is(!holds),
            Self::Expression(text) if text.contains(" and ") => Self::of(format!("not ({text})")),
            Self::Expression(text) => {
                Self::of(text.strip_prefix("not ").map_or_else(|| format!("not {text}"), str::to_owned))
            }
            unknown => unknown,
        }
    }

    pub fn and(self, other: Self) -> Self {
        self.join(other, false)
    }

    pub fn or(self, other: Self) -> Self {
        self.join(other, true)
    }

    pub fn any(tests: impl IntoIterator<Item = Self>) -> Self {
        let mut texts = Vec::new();
        let mut rest = Self::Is(false);
        for test in tests {
            match test {
                Self::Expression(text) => texts.push(text),
                other => rest = rest.or(other),
            }
        }
        texts.dedup();
        rest.or(match &texts[..] {
            [] => Self::Is(false),
            [only] => Self::of(only),
            _ => Self::of(format!("({})", texts.join(" or "))),
        })
    }

    /// `then` where this holds, and `otherwise` elsewhere.
    pub fn select(self, then: Self, otherwise: Self) -> Self {
        match (then, otherwise) {
            (then, otherwise) if then == otherwise => then,
            (Self::Is(true), otherwise) => self.or(otherwise),
            (then, Self::Is(true)) => self.not().or(then),
            (then, otherwise) => self.clone().and(then).or(self.not().and(otherwise)),
        }
    }

    pub fn reads_address(&self) -> bool {
        matches!(self, Self::Unknown(doubt) if doubt.reads_address) || self.text().contains("ip.src")
    }

    /// Empty unless it is an expression.
    pub fn text(&self) -> &str {
        if let Self::Expression(text) = self { text } else { "" }
    }

    /// One side that is `deciding` decides for both.
    fn join(self, other: Self, deciding: bool) -> Self {
        match (self, other) {
            (Self::Is(holds), other) | (other, Self::Is(holds)) => {
                if holds == deciding {
                    Self::Is(holds)
                } else {
                    other
                }
            }
            (Self::Unknown(doubt), other) | (other, Self::Unknown(doubt)) => {
                Self::Unknown(doubt.of_address(other.reads_address()))
            }
            (one, other) if one == other => one,
            (one, other) if deciding => Self::of(format!("({} or {})", one.text(), other.text())),
            (one, other) => Self::of(format!("{} and {}", one.text(), other.text())),
        }
    }
}

impl Value {
    pub fn of(text: &str) -> Self {
        Self::part(Part::Text(text.into()))
    }

    pub fn field(expression: &str) -> Self {
        Self::starting(expression, "")
    }

    pub fn starting(expression: &str, start: &str) -> Self {
        let is_decoded = expression.ends_with(".decoded");
        Self::part(Part::Field { expression: expression.into(), is_decoded, start: start.into() })
    }

    pub fn unknown(doubt: impl Into<Doubt>) -> Self {
        Self::part(Part::Unknown(doubt.into()))
    }

    pub fn part(part: Part) -> Self {
        Self::join([part])
    }

    pub fn join(parts: impl IntoIterator<Item = Part>) -> Self {
        let mut all = Self::default();
        for part in parts {
            match (all.0.last_mut(), part) {
                (_, Part::Text(text)) if text.is_empty() => {}
                (Some(Part::Text(last)), Part::Text(text)) => *last = [&**last, &*text].concat().into(),
                (_, part) => all.0.push(part),
            }
        }
        match all.0.iter().find_map(|part| if let Part::Unknown(doubt) = part { Some(doubt) } else { None }) {
            Some(doubt) => Self(vec![Part::Unknown(doubt.clone().of_address(all.reads_address()))]),
            None => all,
        }
    }

    pub fn then(&self, other: &Self) -> Self {
        Self::join(self.0.iter().chain(&other.0).cloned())
    }

    /// A query behind its separator, or nothing if it is empty.
    pub fn behind(&self, separator: &str) -> Self {
        Self::choice([(self.equals(""), Self::default())], Self::of(separator).then(self))
    }

    /// The value of the first case that holds. What all cases begin with stands only once, so that appending to a variable
    /// under many conditions does not double it each time.
    pub fn choice(cases: impl IntoIterator<Item = (Test, Self)>, otherwise: Self) -> Self {
        let mut cases: Vec<_> = cases.into_iter().filter(|(test, _)| *test != Test::Is(false)).collect();
        cases.push((Test::Is(true), otherwise));
        cases.truncate(cases.iter().position(|(test, _)| *test == Test::Is(true)).unwrap_or_default() + 1);
        let first = &cases[0].1;
        if cases.iter().all(|(_, value)| value == first) {
            return first.clone();
        }
        let doubt =
            cases.iter().find_map(
                |(test, value)| if let Test::Unknown(doubt) = test { Some(doubt) } else { value.doubt() },
            );
        if let Some(doubt) = doubt {
            let reads_address =
                cases.iter().any(|(test, value)| test.reads_address() || value.reads_address());
            return Self::unknown(doubt.clone().of_address(reads_address));
        }
        let shared = |(_, value): &(Test, Self)| {
            value.0.iter().zip(&first.0).take_while(|(one, other)| one == other).count()
        };
        let shared = cases.iter().map(shared).min().unwrap_or_default();
        let rests = cases.iter().map(|(test, value)| (test.clone(), Self(value.0[shared..].to_vec())));
        Self::join(first.0[..shared].iter().cloned().chain([Part::Choice(rests.collect())]))
    }

    /// The cases of its first choice, if it has one.
    pub fn cases(&self) -> Option<Vec<(Test, Self)>> {
        self.0.iter().enumerate().find_map(|(at, part)| {
            let Part::Choice(cases) = part else { return None };
            let with = |value: &Self| {
                Self::join(self.0[..at].iter().chain(&value.0).chain(&self.0[at + 1..]).cloned())
            };
            Some(cases.iter().map(|(test, value)| (test.clone(), with(value))).collect())
        })
    }

    /// Replaces each text that it may be.
    pub fn map(&self, new: &impl Fn(&str) -> Self) -> Self {
        match (self.text(), &self.0[..]) {
            (Some(text), _) => new(text),
            (_, [Part::Choice(cases)]) => Self::choice(
                cases.iter().map(|(test, value)| (test.clone(), value.map(new))),
                Self::default(),
            ),
            _ => Self::unknown(self.doubt().cloned().unwrap_or_else(|| "it depends on the request".into())),
        }
    }

    pub fn bounded(self) -> Self {
        match self.expression().len() {
            ..=BYTES_MAX => self,
            _ => Self::unknown(
                Doubt::from("its expression would be too long").of_address(self.reads_address()),
            ),
        }
    }

    pub fn known(self) -> Result<Self, Doubt> {
        self.doubt().cloned().map_or(Ok(self), Err)
    }

    pub fn doubt(&self) -> Option<&Doubt> {
        if let [Part::Unknown(doubt)] = &self.0[..] { Some(doubt) } else { None }
    }

    /// Its text, if that is constant.
    pub fn text(&self) -> Option<&str> {
        match &self.0[..] {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// What it is known to begin with.
    pub fn start(&self) -> &str {
        match self.0.first() {
            Some(Part::Text(start) | Part::Field { start, .. }) => start,
            _ => "",
        }
    }

    /// Splits off the constant text at its start.
    pub fn split(&self) -> (&str, Self) {
        match &self.0[..] {
            [Part::Text(text), rest @ ..] => (text, Self(rest.to_vec())),
            _ => ("", self.clone()),
        }
    }

    /// What follows so many bytes of a path.
    pub fn after(&self, length: usize) -> Self {
        match self.split() {
            (text, rest) if let Some(text) = text.get(length..) => Self::of(text).then(&rest),
            _ => Self::part(Part::Field {
                expression: format!("substring({}, {length})", self.expression()).into(),
                is_decoded: true,
                start: "".into(),
            }),
        }
    }

    pub fn is_decoded(&self) -> bool {
        self.0.iter().any(|part| match part {
            Part::Field { is_decoded, .. } => *is_decoded,
            Part::Choice(cases) => cases.iter().any(|(_, value)| value.is_decoded()),
            _ => false,
        })
    }

    pub fn reads_address(&self) -> bool {
        self.0.iter().any(|part| match part {
            Part::Text(_) => false,
            Part::Field { expression, .. } => expression.contains("ip.src"),
            Part::Choice(cases) => {
                cases.iter().any(|(test, value)| test.reads_address() || value.reads_address())
            }
            Part::Unknown(doubt) => doubt.reads_address,
        })
    }

    /// `holds` judges a constant, and `written` makes the comparison of an expression.
    pub fn test(&self, holds: impl Fn(&str) -> bool, written: impl Fn(&str) -> String) -> Test {
        match (self.text(), &self.0[..]) {
            (Some(text), _) => Test::Is(holds(text)),
            (_, [Part::Unknown(doubt)]) => Test::Unknown(doubt.clone()),
            (_, [Part::Choice(cases)]) if cases.iter().all(|(_, value)| value.text().is_some()) => {
                cases.iter().rev().fold(Test::Is(false), |rest, (test, value)| {
                    test.clone().select(Test::Is(holds(value.start())), rest)
                })
            }
            _ => Test::of(written(&self.expression())),
        }
    }

    pub fn equals(&self, wanted: &str) -> Test {
        if wanted.starts_with(self.start()) {
            self.test(|text| text == wanted, |subject| format!("{subject} eq {}", quote(wanted)))
        } else {
            Test::Is(false)
        }
    }

    pub fn starts_with(&self, wanted: &str) -> Test {
        match self.start() {
            start if start.starts_with(wanted) => Test::Is(true),
            start if !wanted.starts_with(start) => Test::Is(false),
            _ => self.test(
                |text| text.starts_with(wanted),
                |subject| format!("starts_with({subject}, {})", quote(wanted)),
            ),
        }
    }

    /// nginx takes the empty text and `0` for false.
    pub fn is_set(&self) -> Test {
        match self.start() {
            "" | "0" => self
                .test(|text| matches!(text, "" | "0"), |subject| format!("{subject} in {{\"\" \"0\"}}"))
                .not(),
            _ => Test::Is(true),
        }
    }

    pub fn expression(&self) -> String {
        self.write(false)
    }

    /// Its expression as the target of a redirect or rewrite.
    pub fn url(&self) -> String {
        self.write(true)
    }

    /// The same value with the escapes of a path.
    pub fn escaped(&self) -> Self {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
        Self::join(self.0.iter().map(|part| match part {
            Part::Text(text) if text.bytes().all(plain) => part.clone(),
            _ => Part::Field {
                expression: Self(vec![part.clone()]).expression().into(),
                is_decoded: true,
                start: "".into(),
            },
        }))
    }

    fn write(&self, is_url: bool) -> String {
        let written = |(at, part): (usize, &Part)| match part {
            Part::Text(text) => quote(text),
            Part::Field { expression, is_decoded: true, .. } if is_url => {
                format!("path_encode({expression})")
            }
            // A rule would escape the separators of a query that stands for the value of a parameter.
            Part::Field { expression, .. }
                if is_url
                    && expression.starts_with("raw.")
                    && matches!(self.0[..at].last(), Some(Part::Text(text)) if text.ends_with('=')) =>
            {
                format!("substring({expression}, 0)")
            }
            Part::Field { expression, .. } => expression.to_string(),
            Part::Choice(cases) => cases.iter().rev().fold(String::new(), |rest, (test, value)| match test {
                Test::Expression(test) => format!("if({test}, {}, {rest})", value.write(is_url)),
                _ => value.write(is_url),
            }),
            Part::Unknown(_) => String::new(),
        };
        match &self.0.iter().enumerate().map(written).collect::<Vec<_>>()[..] {
            [] => quote(""),
            [only] => only.clone(),
            parts => format!("concat({})", parts.join(", ")),
        }
    }
}

/// Splits a list into parts that each fit into one condition.
pub(super) fn chunks<T>(items: &[T], bytes: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut sum = 0;
    let fits = |one: &T, _: &T| {
        sum += bytes(one) + 4;
        sum < CHUNK_BYTES || std::mem::take(&mut sum) == 0
    };
    items.chunk_by(fits).collect()
}

/// The conditions that the client lies in one of these networks.
pub(super) fn in_networks(networks: &[impl AsRef<str>]) -> Vec<Test> {
    let test = |chunk: &[&str]| Test::of(format!("ip.src in {{{}}}", chunk.join(" ")));
    let networks: Vec<_> = networks.iter().map(AsRef::as_ref).collect();
    chunks(&networks, |network| network.len()).into_iter().map(test).collect()
}
