//! Evaluates a parsed expression. `element` is the current one of the enclosing `any` or `all`.

use memchr::{memchr_iter, memmem};

use super::{Array, Check, Field, Finding, Node, Subject, Term, Test, Value};

impl<F: Field> Node<F> {
    /// Most nodes compare a part of the request's head with a constant, which takes no further call.
    pub(super) fn holds(&self, subject: &impl Subject<F>, element: &Value<'_>) -> bool {
        if let Self::Leaf(Check::Compare(Term::Field(field), test), _) = self
            && let Some(holds) = subject.text(*field).and_then(|text| test.holds_for_text(text))
        {
            return holds;
        }
        self.holds_in_general(subject, element)
    }

    #[inline(never)]
    fn holds_in_general(&self, subject: &impl Subject<F>, element: &Value<'_>) -> bool {
        let holds = |node: &Self| node.holds(subject, element);
        match self {
            Self::Leaf(check, _) => check.holds(subject, element),
            Self::Constant(value) => *value,
            Self::Not(node) => !holds(node),
            Self::All(nodes) => nodes.iter().all(holds),
            Self::Any(nodes) => nodes.iter().any(holds),
            Self::Odd(nodes) => nodes.iter().filter(|node| holds(node)).count() % 2 == 1,
        }
    }

    pub(super) fn explain(&self, subject: &impl Subject<F>, findings: &mut Vec<Finding>) {
        match self {
            Self::Constant(_) => {}
            Self::Not(node) => node.explain(subject, findings),
            Self::All(nodes) | Self::Any(nodes) | Self::Odd(nodes) => {
                nodes.iter().for_each(|node| node.explain(subject, findings));
            }
            Self::Leaf(check, text) => findings.push(Finding {
                comparison: text.to_string(),
                found: check.found(subject),
                holds: check.holds(subject, &Value::Missing),
            }),
        }
    }
}

impl<F: Field> Check<F> {
    #[inline]
    fn holds(&self, subject: &impl Subject<F>, element: &Value<'_>) -> bool {
        match self {
            Self::Compare(term, test) => test.holds(&term.value(subject, element), subject),
            Self::Each { array, is_all, node } => {
                array.any(subject, |element| node.holds(subject, &element) != *is_all) != *is_all
            }
            Self::PathIs(path) => subject.reading().is_some_and(|reading| reading.is(path)),
            Self::PathStartsWith(prefix) => {
                subject.reading().is_some_and(|reading| reading.starts_with(prefix))
            }
        }
    }

    fn found(&self, subject: &impl Subject<F>) -> String {
        match self {
            Self::Compare(term, _) => term.value(subject, &Value::Missing).to_string(),
            Self::Each { array, .. } => {
                let mut elements = Vec::new();
                array.any(subject, |element| {
                    elements.push(element.to_string());
                    false
                });
                format!("[{}]", elements.join(", "))
            }
            Self::PathIs(_) | Self::PathStartsWith(_) => {
                subject.reading().map_or(Value::Missing, |reading| Value::of(reading.path())).to_string()
            }
        }
    }
}

impl Test {
    /// `None` for a test that is not of a text alone.
    #[inline(always)]
    fn holds_for_text(&self, text: &[u8]) -> Option<bool> {
        Some(match self {
            Self::Equals(wanted) => text == *wanted,
            Self::Contains(part) => contains(text, part),
            Self::StartsWith(start) => text.starts_with(start),
            Self::EndsWith(end) => text.ends_with(end),
            Self::Matches(regex) => regex.is_match(text),
            Self::Wildcard(pattern) => pattern.matches(text),
            Self::Texts(texts) => texts.contains(text),
            _ => return None,
        })
    }

    fn holds<F>(&self, value: &Value<'_>, subject: &impl Subject<F>) -> bool {
        match (self, value) {
            (Self::Not(test), _) => !test.holds(value, subject),
            (_, Value::Text(text)) if let Some(holds) = self.holds_for_text(text) => holds,
            (Self::Orders(is_wanted, Value::Text(limit)), Value::Text(text)) => is_wanted(text.cmp(limit)),
            (Self::Orders(is_wanted, Value::Number(limit)), Value::Number(number)) => {
                number.partial_cmp(limit).is_some_and(is_wanted)
            }
            (Self::Numbers(ranges), Value::Number(number)) => {
                ranges.iter().any(|(first, last)| (first..=last).contains(&number))
            }
            (Self::Networks(networks), Value::Address(address)) => networks.contains(*address),
            (Self::IsTrue, Value::Bool(value)) => *value,
            (Self::Listed(list), _) => subject.is_listed(list, value),
            _ => false,
        }
    }
}

/// A search by `memmem` has tables that take longer to load than a part of a head takes to scan for one byte.
#[inline]
fn contains(text: &[u8], part: &[u8]) -> bool {
    let Some(first) = part.first() else { return true };
    match text.len() {
        length if length < part.len() => false,
        ..256 => memchr_iter(*first, text)
            .any(|at| text.get(at + part.len() - 1) == part.last() && text[at..].starts_with(part)),
        _ => memmem::find(text, part).is_some(),
    }
}

impl<F: Field> Term<F> {
    pub(super) fn value<'a>(&'a self, subject: &'a impl Subject<F>, element: &'a Value<'a>) -> Value<'a> {
        match self {
            Self::Literal(value) => value.borrowed(),
            Self::Field(field) => subject.value(*field),
            Self::Element => element.borrowed(),
            Self::Nth(array, index) => {
                let (mut found, mut seen) = (Value::Missing, 0);
                array.any(subject, |element| {
                    if seen == *index {
                        found = element;
                    }
                    seen += 1;
                    seen > *index
                });
                found
            }
            Self::Count(array) => {
                let mut count = 0.0;
                array.any(subject, |_| {
                    count += 1.0;
                    false
                });
                Value::Number(count)
            }
            Self::Call(function, arguments) => {
                function.apply(arguments.iter().map(|argument| argument.value(subject, element)))
            }
            Self::If(parts) => {
                if parts.0.holds(subject, element) { &parts.1 } else { &parts.2 }.value(subject, element)
            }
        }
    }
}

impl<F: Field> Array<F> {
    fn any<'s>(&self, subject: &'s impl Subject<F>, mut visit: impl FnMut(Value<'s>) -> bool) -> bool {
        subject.any(self.field, self.key.as_deref(), &mut visit)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn short_and_long_texts_are_searched_alike(text in "[ab]{0,300}", part in "[ab]{0,9}") {
            prop_assert_eq!(contains(text.as_bytes(), part.as_bytes()), text.contains(&part));
        }
    }
}
