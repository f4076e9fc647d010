//! Recursive descent, with the check of types. `not` binds most tightly, then `and`, `xor` and `or`.

use std::{cmp::Ordering, sync::Arc};

use starling_base::memory::patterns::one_set;

use super::{
    Array, Check, Field, Node, Parsed, Pattern, Shape, Term, Test, Type, Uses, Value,
    functions::{self, Function},
    scanner::{Escapes, Scanner},
    wildcard::Wildcard,
};
use crate::list::{self, Networks};

const TEXT_BYTES_MAX: usize = 64 << 10;
const DEPTH_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(super) enum Operator {
    Equal,
    Order(fn(Ordering) -> bool),
    Contains,
    Matches,
    Wildcard,
    Strict,
    In,
}

/// The spellings of each operator, and whether they negate it. Longer symbols come before their prefixes.
pub(super) const OPERATORS: [(&str, &[&str], Operator, bool); 12] = [
    ("ge", &[">="], Operator::Order(Ordering::is_ge), false),
    ("le", &["<="], Operator::Order(Ordering::is_le), false),
    ("gt", &[">"], Operator::Order(Ordering::is_gt), false),
    ("lt", &["<"], Operator::Order(Ordering::is_lt), false),
    ("matches", &["=~", "~"], Operator::Matches, false),
    ("matches", &["!~"], Operator::Matches, true),
    ("eq", &["==", "="], Operator::Equal, false),
    ("ne", &["!="], Operator::Equal, true),
    ("contains", &[], Operator::Contains, false),
    ("wildcard", &[], Operator::Wildcard, false),
    ("strict", &[], Operator::Strict, false),
    ("in", &[], Operator::In, false),
];

/// The functions whose result is true or false.
pub(super) const PREDICATES: [&str; 9] = [
    "any",
    "all",
    "starts_with",
    "ends_with",
    "has_key",
    "has_value",
    "has_redirect",
    "path_is",
    "path_starts_with",
];

pub(super) struct Parser<'a, F> {
    rest: Scanner<'a>,
    depth: usize,
    uses: Uses<F>,
    /// Inside `any` or `all`: the array whose `[*]` was found.
    each: Option<Option<Array<F>>>,
}

/// Parses all of a text by one rule of the grammar.
pub(super) fn parse<'a, F: Field, T>(
    text: &'a str,
    rule: fn(&mut Parser<'a, F>) -> Result<T, String>,
) -> Result<Arc<Parsed<F, T>>, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("an expression has at most {TEXT_BYTES_MAX} bytes"));
    }
    let (text, uses) = (text.trim(), Uses { fields: Vec::new(), lists: Vec::new(), reading: false });
    let mut parser = Parser { rest: Scanner(text), depth: 0, uses, each: None };
    let root = one_set(|| rule(&mut parser))?;
    if !parser.rest.0.is_empty() {
        return Err(parser.rest.expected("`and` or `or`"));
    }
    Ok(Arc::new(Parsed { text: text.to_owned(), root, uses: parser.uses }))
}

impl<F: Field> Parser<'_, F> {
    const ESCAPES: Escapes = if F::IS_TERSE { Escapes::None } else { Escapes::All };
    const PATTERN: Escapes = if F::IS_TERSE { Escapes::None } else { Escapes::Quotes };

    pub fn condition(&mut self) -> Result<Node<F>, String> {
        self.chain(["or", "||"], Node::Any, |parser| {
            parser
                .chain(["xor", "^^"], Node::Odd, |parser| parser.chain(["and", "&&"], Node::All, Self::unary))
        })
    }

    fn chain(
        &mut self,
        [keyword, symbol]: [&str; 2],
        join: fn(Vec<Node<F>>) -> Node<F>,
        part: fn(&mut Self) -> Result<Node<F>, String>,
    ) -> Result<Node<F>, String> {
        let mut parts = vec![part(self)?];
        while self.rest.keyword(keyword) || self.rest.symbol(symbol) {
            parts.push(part(self)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { join(parts) })
    }

    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("an expression is nested at most {DEPTH_MAX} deep"));
        }
        let parsed = rule(self);
        self.depth -= 1;
        parsed
    }

    /// Applies a rule after `(`, and expects `)`.
    fn enclosed<T>(&mut self, rule: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        let parsed = self.nested(rule)?;
        self.rest.require(")").map(|()| parsed)
    }

    fn unary(&mut self) -> Result<Node<F>, String> {
        if self.rest.keyword("not") || self.rest.symbol("!") {
            return Ok(Node::Not(Box::new(self.nested(Self::unary)?)));
        }
        if self.rest.symbol("(") {
            return self.enclosed(Self::condition);
        }
        if let Some(value) = self.boolean() {
            return Ok(Node::Constant(value));
        }
        let start = self.rest;
        let check = self.check()?;
        Ok(Node::Leaf(check, self.since(start).into()))
    }

    fn boolean(&mut self) -> Option<bool> {
        [true, false].into_iter().find(|value| self.rest.keyword(&value.to_string()))
    }

    fn since<'a>(&self, start: Scanner<'a>) -> &'a str {
        start.0[..start.0.len() - self.rest.0.len()].trim_end()
    }

    /// Takes the name and the `(` of a call of one of these functions.
    fn call<'n>(&mut self, names: &[&'n str]) -> Option<&'n str> {
        let mut rest = self.rest;
        let name = names.iter().find(|name| rest.keyword(name)).filter(|_| rest.symbol("("))?;
        self.rest = rest;
        Some(name)
    }

    fn check(&mut self) -> Result<Check<F>, String> {
        let Some(name) = self.call(&PREDICATES) else { return self.comparison() };
        let check = self.enclosed(|parser| parser.predicate(name))?;
        self.rest.symbol("[*]");
        let mut rest = self.rest;
        if (rest.keyword("eq") || rest.symbol("==")) && rest.keyword("true") {
            self.rest = rest;
        }
        Ok(check)
    }

    fn predicate(&mut self, name: &str) -> Result<Check<F>, String> {
        Ok(match name {
            "any" | "all" => {
                if self.each.replace(None).is_some() {
                    return Err("`any` and `all` cannot be nested".to_owned());
                }
                let node = Box::new(self.condition()?);
                let array =
                    self.each.take().flatten().ok_or(format!("`{name}` needs an array with `[*]`"))?;
                Check::Each { array, is_all: name == "all", node }
            }
            "path_is" | "path_starts_with" => {
                self.uses.reading = true;
                let path = String::from_utf8_lossy(&self.text(Self::ESCAPES)?).into_owned();
                if name == "path_is" { Check::PathIs(path) } else { Check::PathStartsWith(path) }
            }
            "has_redirect" => {
                let (url, _) = F::named("http.request.full_uri")?;
                self.uses.fields.push(url);
                self.rest.require("$")?;
                Check::HasRedirect { list: self.list_name()?, url }
            }
            "has_key" | "has_value" => {
                let (mut array, shape) = self.field()?;
                let wanted = if name == "has_key" { Shape::Map } else { Shape::Array };
                if shape != wanted {
                    return Err("write `has_key(MAP, \"KEY\")` or `has_value(ARRAY, \"VALUE\")`".to_owned());
                }
                self.rest.require(",")?;
                let (mut text, mut node) = (self.text(Self::ESCAPES)?, Node::Constant(true));
                if shape == Shape::Map || array.field.holds_keys() {
                    text = array.field.key(text);
                }
                match shape {
                    Shape::Map => array.key = Some(text),
                    _ => node = Node::Leaf(Check::Compare(Term::Element, Test::Equals(text)), "".into()),
                }
                Check::Each { array, is_all: false, node: Box::new(node) }
            }
            _ => {
                let (term, Type::Text) = self.term()? else { return Err(format!("`{name}` needs text")) };
                self.rest.require(",")?;
                let text = self.text(Self::ESCAPES)?;
                let test = if name == "starts_with" { Test::StartsWith(text) } else { Test::EndsWith(text) };
                let test = self.fitted(test, &term)?;
                Check::Compare(term, test)
            }
        })
    }

    fn comparison(&mut self) -> Result<Check<F>, String> {
        let start = self.rest;
        let (mut term, mut kind) = self.term()?;
        let name = self.since(start);
        let found = OPERATORS.into_iter().find(|(keyword, symbols, ..)| {
            self.rest.keyword(keyword) || symbols.iter().any(|symbol| self.rest.symbol(symbol))
        });
        let Some((_, _, operator, is_negated)) = found else {
            return match kind {
                Type::Bool => Ok(Check::Compare(term, Test::IsTrue)),
                _ if F::IS_TERSE => Err(self.rest.expected("one of = != < <= > >= ~ !~")),
                _ => Err(self.rest.expected("an operator such as `eq`, `contains` or `in`")),
            };
        };
        // Log filters compare any field as it is written in the log.
        let is_empty = self.rest.0.starts_with("\"\"") || self.rest.0.starts_with("''");
        if F::IS_TERSE && kind != Type::Text && (is_empty || matches!(operator, Operator::Matches)) {
            (term, kind) = (Term::Call(Function::Concat, vec![term]), Type::Text);
        }
        let test = self.test(operator, kind).map_err(|why| format!("`{name}` is {kind}: {why}"))?;
        let test = self.fitted(test, &term)?;
        // `ne` holds for what is missing, so `ne 0` would hold for an absent key.
        if let Term::Count(_, is_optional) = &mut term {
            *is_optional &= !is_negated;
        }
        Ok(Check::Compare(term, if is_negated { Test::Not(Box::new(test)) } else { test }))
    }

    /// Where a term is a key of a map, gives the texts of its test the form in which the subject has keys.
    fn fitted(&self, mut test: Test, term: &Term<F>) -> Result<Test, String> {
        let field = match (term, &self.each) {
            (Term::Nth(array, _), _) | (Term::Element, Some(Some(array))) if array.field.holds_keys() => {
                array.field
            }
            _ => return Ok(test),
        };
        let fit = |text: &mut Vec<u8>| *text = field.key(std::mem::take(text));
        let ignores_case = field.key(b"A".to_vec()) != b"A";
        match &mut test {
            Test::Equals(text) | Test::Contains(text) | Test::StartsWith(text) | Test::EndsWith(text) => {
                fit(text)
            }
            Test::Texts(texts) => {
                texts.iter_mut().for_each(fit);
                texts.sort_unstable_by(|one, other| super::evaluate::order(one, other));
            }
            Test::Wildcard(pattern) => pattern.pieces.iter_mut().for_each(fit),
            Test::Matches(pattern) if ignores_case => {
                *pattern = Pattern::new(format!("(?i){}", pattern.as_str()).as_bytes())?;
            }
            _ => {}
        }
        Ok(test)
    }

    fn test(&mut self, operator: Operator, kind: Type) -> Result<Test, String> {
        Ok(match (operator, kind) {
            (Operator::In, Type::Text | Type::Number | Type::Address) => self.set(kind)?,
            (Operator::Equal, Type::Text) => Test::Equals(self.text(Self::ESCAPES)?),
            (Operator::Equal, Type::Number) => {
                Test::Orders(Ordering::is_eq, Value::Number(number(&self.bare()?)?))
            }
            (Operator::Equal, Type::Address) => {
                Test::Networks(Networks::from_iter([addresses(&self.bare()?)?]))
            }
            (Operator::Equal, Type::Bool) => match self.bare()?.parse() {
                Ok(true) => Test::IsTrue,
                Ok(false) => Test::Not(Box::new(Test::IsTrue)),
                Err(_) => return Err("it has no other value".to_owned()),
            },
            (Operator::Order(is_wanted), Type::Number) => {
                Test::Orders(is_wanted, Value::Number(number(&self.bare()?)?))
            }
            (Operator::Order(is_wanted), Type::Text) if !F::IS_TERSE => {
                Test::Orders(is_wanted, Value::owned(self.text(Self::ESCAPES)?))
            }
            (Operator::Contains, Type::Text) => Test::Contains(self.text(Self::ESCAPES)?),
            (Operator::Matches, Type::Text) => Test::Matches(Pattern::new(&self.text(Self::PATTERN)?)?),
            (Operator::Wildcard, Type::Text) => {
                Test::Wildcard(Wildcard::new(&self.text(Self::ESCAPES)?, false))
            }
            (Operator::Strict, Type::Text) if self.rest.keyword("wildcard") => {
                Test::Wildcard(Wildcard::new(&self.text(Self::ESCAPES)?, true))
            }
            _ => return Err("this operator does not apply to it".to_owned()),
        })
    }

    /// Reads what follows a `$`.
    fn list_name(&mut self) -> Result<String, String> {
        let name = self.rest.take(self.rest.word().len());
        if name.starts_with("cf.") {
            return Err(format!(
                "`${name}` is a reputation list of Cloudflare, which Starling does not have"
            ));
        }
        list::check_name(name)?;
        self.uses.lists.push(name.to_owned());
        Ok(name.to_owned())
    }

    fn set(&mut self, kind: Type) -> Result<Test, String> {
        if !F::IS_TERSE && self.rest.symbol("$") {
            return self.list_name().map(Test::Listed);
        }
        self.rest.require("{")?;
        let mut items = Vec::new();
        while !self.rest.symbol("}") {
            items.push(match self.rest.string(Self::ESCAPES)? {
                Some(text) => text,
                None if kind == Type::Text && !F::IS_TERSE => {
                    return Err(self.rest.expected("text in quotes, or `}`"));
                }
                None => self.rest.bare(&[',', '}'])?.into(),
            });
            self.rest.symbol(",");
        }
        let words = items.iter().map(|item| String::from_utf8_lossy(item));
        let range = |word: &str| {
            let (first, last) = word.split_once("..").unwrap_or((word, word));
            Ok::<_, String>((number(first)?, number(last)?))
        };
        Ok(match kind {
            Type::Number => Test::Numbers(words.map(|word| range(&word)).collect::<Result<_, _>>()?),
            Type::Address => Test::Networks(words.map(|word| addresses(&word)).collect::<Result<_, _>>()?),
            _ => {
                items.sort_unstable_by(|one, other| super::evaluate::order(one, other));
                Test::Texts(items)
            }
        })
    }

    fn text(&mut self, escapes: Escapes) -> Result<Vec<u8>, String> {
        match self.rest.string(escapes)? {
            Some(text) => Ok(text),
            None if F::IS_TERSE => self.rest.bare(&[')']).map(Vec::from),
            None => Err(self.rest.expected("text in double quotes")),
        }
    }

    /// A number, an address or a truth value. It may stand in quotes.
    fn bare(&mut self) -> Result<String, String> {
        match self.rest.string(Self::ESCAPES)? {
            Some(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            None => self.rest.bare(&[')', ',']).map(str::to_owned),
        }
    }

    fn constant(&mut self, escapes: Escapes) -> Result<Option<(Value<'static>, Type)>, String> {
        if let Some(text) = self.rest.string(escapes)? {
            return Ok(Some((Value::owned(text), Type::Text)));
        }
        let is_number = self.rest.0.starts_with(|c: char| c.is_ascii_digit() || c == '-');
        is_number.then(|| Ok((Value::Number(number(&self.bare()?)?), Type::Number))).transpose()
    }

    pub fn term(&mut self) -> Result<(Term<F>, Type), String> {
        if let Some((value, kind)) = self.constant(Self::ESCAPES)? {
            return Ok((Term::Literal(value), kind));
        }
        let name = self.rest.word();
        if !name.is_empty() && self.call(&[name]).is_some() {
            let result = self.enclosed(|parser| parser.function(name))?;
            // A function of each element gives an array, which Cloudflare unpacks again.
            self.rest.symbol("[*]");
            return Ok(result);
        }
        let (array, shape) = self.field()?;
        match shape {
            Shape::One(kind) => Ok((Term::Field(array.field), kind)),
            Shape::Map => Err(format!("`{name}` is a map: write `{name}[\"NAME\"][0]`")),
            Shape::Array if self.rest.symbol("[*]") => match &mut self.each {
                Some(Some(known)) if !known.field.is(array.field) || known.key != array.key => {
                    Err("`any` and `all` take one array".to_owned())
                }
                Some(each) => {
                    *each = Some(array);
                    Ok((Term::Element, Type::Text))
                }
                None => Err("`[*]` needs `any(…)` or `all(…)` around it".to_owned()),
            },
            Shape::Array if self.rest.symbol("[") => {
                let index = self.rest.bare(&[']'])?.parse().map_err(|_| "an index is `0` or more, or `*`")?;
                self.rest.require("]").map(|()| (Term::Nth(array, index), Type::Text))
            }
            Shape::Array => Err(format!("`{name}` gives an array: take `[0]`, or `[*]` inside `any(…)`")),
        }
    }

    /// A field, with the key that follows a map.
    fn field(&mut self) -> Result<(Array<F>, Shape), String> {
        let name = self.rest.take(self.rest.word().len());
        if name.is_empty() {
            return Err(self.rest.expected("a field"));
        }
        let (field, shape) = F::named(name)?;
        self.uses.fields.push(field);
        if shape == Shape::Map && self.rest.symbol("[") {
            let key = Some(field.key(self.text(Self::ESCAPES)?));
            return self.rest.require("]").map(|()| (Array { field, key }, Shape::Array));
        }
        Ok((Array { field, key: None }, shape))
    }

    fn function(&mut self, name: &str) -> Result<(Term<F>, Type), String> {
        let usage = functions::usage(name)?;
        if name == "join" {
            let (array, Shape::Array) = self.field()? else { return Err(usage) };
            self.rest.require(",")?;
            return Ok((Term::Join(array, self.text(Self::ESCAPES)?), Type::Text));
        }
        if name == "if" {
            let condition = self.condition()?;
            let mut branch = || self.rest.require(",").and_then(|()| self.term());
            let ((then, kind), (otherwise, other_kind)) = (branch()?, branch()?);
            if kind != other_kind {
                return Err(format!("the values of `if` are {kind} and {other_kind}, and must be alike"));
            }
            return Ok((Term::If(Box::new((condition, then, otherwise))), kind));
        }
        if name == "len" {
            let start = self.rest;
            match self.field() {
                Ok((array, Shape::Array)) if self.rest.0.starts_with(')') => {
                    let is_optional = array.key.is_some();
                    return Ok((Term::Count(array, is_optional), Type::Number));
                }
                _ => self.rest = start,
            }
        }
        let (first, kind) = self.term()?;
        let (mut arguments, mut constants) = (vec![first], Vec::new());
        while self.rest.symbol(",") {
            if name == "concat" {
                arguments.push(self.term()?.0);
            } else {
                let escapes = match name {
                    "regex_replace" if constants.is_empty() && self.is_at_escaped_pattern() => Self::ESCAPES,
                    "regex_replace" | "regex_group" if constants.is_empty() => Self::PATTERN,
                    _ => Self::ESCAPES,
                };
                let constant = self.constant(escapes)?;
                constants.push(constant.ok_or_else(|| self.rest.expected("a number or text in quotes"))?.0);
            }
        }
        let (function, kind) = if name == "concat" {
            (Function::Concat, Type::Text)
        } else {
            Function::bind(name, kind, &constants)?
        };
        Ok((Term::Call(function, arguments), kind))
    }

    /// Whether Cloudflare takes the next string as the pattern of a function, where it has the ordinary escapes. One that it
    /// refuses, such as `"\d+"`, is read as after `matches`.
    fn is_at_escaped_pattern(&self) -> bool {
        let mut rest = self.rest;
        rest.string(Escapes::Strict).is_ok_and(|text| text.is_some_and(|text| Pattern::is_valid(&text)))
    }
}

fn number(word: &str) -> Result<f64, String> {
    word.parse().map_err(|_| format!("`{word}` is not a number"))
}

fn addresses(word: &str) -> Result<list::Range, String> {
    list::range_of(word).ok_or_else(|| format!("`{word}` is not an address or a network"))
}
