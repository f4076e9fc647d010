//! The `test` of `<esi:when>`. Comparisons bind tighter than `!`, that tighter than `&`, and that tighter than `|`.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use super::{
    Evaluation, LimitError, NESTING_MAX,
    parser::count,
    tag::take_while,
    variable::{Variable, word},
};

const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("==", &[Equal]),
    ("!=", &[Less, Greater]),
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];

#[derive(Debug)]
pub enum Condition {
    Any(Vec<Condition>),
    All(Vec<Condition>),
    Not(Box<Condition>),
    Compare(Operand, &'static [Ordering], Operand),
    IsSet(Operand),
}

#[derive(Debug)]
pub enum Operand {
    Literal(Vec<u8>),
    Variable(Box<Variable>),
}

impl Condition {
    /// A malformed condition never holds.
    pub fn parse(text: &[u8], items: &mut usize) -> Result<Self, LimitError> {
        let mut parser = Parser { text, items, exceeded: None };
        let condition = parser.any(0).filter(|_| parser.text.trim_ascii().is_empty());
        parser.exceeded.map_or(Ok(condition.unwrap_or(Self::Any(Vec::new()))), Err)
    }

    pub(super) fn holds(&self, evaluation: &mut Evaluation<'_>) -> bool {
        let mut value = |operand: &Operand| match operand {
            Operand::Literal(text) => text.clone(),
            Operand::Variable(variable) => evaluation.value(variable),
        };
        match self {
            Self::IsSet(operand) => !matches!(&value(operand)[..], b"" | b"false"),
            Self::Compare(left, wanted, right) => wanted.contains(&compare(&value(left), &value(right))),
            Self::Any(all) => all.iter().any(|one| one.holds(evaluation)),
            Self::All(all) => all.iter().all(|one| one.holds(evaluation)),
            Self::Not(inner) => !inner.holds(evaluation),
        }
    }
}

/// Two integers compare as numbers, and anything else as bytes.
fn compare(left: &[u8], right: &[u8]) -> Ordering {
    let number = |text| str::from_utf8(text).ok()?.parse::<i64>().ok();
    number(left).zip(number(right)).map_or_else(|| left.cmp(right), |(left, right)| left.cmp(&right))
}

struct Parser<'a> {
    text: &'a [u8],
    items: &'a mut usize,
    exceeded: Option<LimitError>,
}

impl Parser<'_> {
    fn any(&mut self, depth: usize) -> Option<Condition> {
        let mut any = vec![self.all(depth)?];
        while self.skip("||") || self.skip("|") {
            any.push(self.all(depth)?);
        }
        Some(Condition::Any(any))
    }

    fn all(&mut self, depth: usize) -> Option<Condition> {
        let mut all = vec![self.term(depth)?];
        while self.skip("&&") || self.skip("&") {
            all.push(self.term(depth)?);
        }
        Some(Condition::All(all))
    }

    fn term(&mut self, depth: usize) -> Option<Condition> {
        self.exceeded = count(self.items).err().or((depth > NESTING_MAX).then_some(LimitError::Nesting));
        if self.exceeded.is_some() {
            return None;
        }
        if self.skip("!") {
            return Some(Condition::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.skip("(") {
            return self.any(depth + 1).filter(|_| self.skip(")"));
        }
        let left = self.operand()?;
        Some(match OPERATORS.iter().find(|(operator, _)| self.skip(operator)) {
            Some((_, wanted)) => Condition::Compare(left, wanted, self.operand()?),
            None => Condition::IsSet(left),
        })
    }

    fn operand(&mut self) -> Option<Operand> {
        self.text = self.text.trim_ascii_start();
        let literal = match self.text.first()? {
            b'$' => return Variable::read(&mut self.text).map(Box::new).map(Operand::Variable),
            b'\'' => word(&mut self.text, b'\'')?,
            _ => Some(take_while(&mut self.text, |byte| byte.is_ascii_alphanumeric() || byte == b'-'))
                .filter(|literal| !literal.is_empty())?,
        };
        Some(Operand::Literal(literal.to_vec()))
    }

    fn skip(&mut self, token: &str) -> bool {
        let rest = self.text.trim_ascii_start().strip_prefix(token.as_bytes());
        self.text = rest.unwrap_or(self.text);
        rest.is_some()
    }
}
