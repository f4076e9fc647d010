//! Extracts series and labels from a PromQL expression. `promtool` checks the syntax.

use std::collections::BTreeSet;

/// The names in an expression.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// The series that it reads.
    pub selectors: Vec<Selector>,
    /// Labels that it groups or joins by.
    pub labels: BTreeSet<String>,
}

/// `metric{label="value"}`.
#[derive(Debug, PartialEq, Eq)]
pub struct Selector {
    pub metric: String,
    /// Labels, each with the values that it is compared with. A variable of Grafana is no value.
    pub matchers: Vec<(String, Vec<String>)>,
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    /// A name, a number or a time.
    Word(String),
    Text(String),
    Mark(char),
}

impl Query {
    pub fn read(text: &str) -> Self {
        let mut query = Self::default();
        let mut tokens = tokens(text).into_iter().peekable();
        while let Some(token) = tokens.next() {
            let Token::Word(word) = token else { continue };
            let is_called = match tokens.peek() {
                Some(Token::Word(next)) => matches!(next.as_str(), "by" | "without"),
                next => next == Some(&Token::Mark('(')),
            };
            match word.as_str() {
                "by" | "without" | "on" | "ignoring" | "group_left" | "group_right" if is_called => {
                    let listed = tokens.by_ref().take_while(|token| *token != Token::Mark(')'));
                    query.labels.extend(listed.filter_map(Token::word));
                }
                "and" | "or" | "unless" | "bool" | "offset" | "group_left" | "group_right" => {}
                number if number.starts_with(|c: char| c.is_ascii_digit()) => {}
                _ if is_called => {}
                _ => {
                    let has_matchers = tokens.next_if_eq(&Token::Mark('{')).is_some();
                    let within = tokens.by_ref();
                    let matchers = match has_matchers {
                        true => matchers(within.take_while(|token| *token != Token::Mark('}'))),
                        false => Vec::new(),
                    };
                    query.selectors.push(Selector { metric: word, matchers });
                }
            }
        }
        query
    }
}

impl Token {
    fn word(self) -> Option<String> {
        if let Self::Word(word) = self { Some(word) } else { None }
    }
}

fn matchers(tokens: impl Iterator<Item = Token>) -> Vec<(String, Vec<String>)> {
    let mut matchers: Vec<(String, Vec<String>)> = Vec::new();
    for token in tokens {
        match (token, matchers.last_mut()) {
            (Token::Word(label), _) => matchers.push((label, Vec::new())),
            (Token::Text(values), Some((_, all))) if !values.contains('$') => {
                all.extend(values.split('|').map(str::to_owned));
            }
            _ => {}
        }
    }
    matchers
}

fn tokens(text: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '"' => {
                let end = rest[1..].find('"').expect("a text ends");
                tokens.push(Token::Text(rest[1..=end].to_owned()));
                end + 2
            }
            // A span of time, or a variable in its place.
            '[' => rest.find(']').expect("a span ends") + 1,
            _ if is_part_of_word(first) => {
                let end = rest.find(|c| !is_part_of_word(c)).unwrap_or(rest.len());
                tokens.push(Token::Word(rest[..end].to_owned()));
                end
            }
            mark => {
                tokens.push(Token::Mark(mark));
                mark.len_utf8()
            }
        };
        rest = rest[length..].trim_start();
    }
    tokens
}

fn is_part_of_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | ':' | '.')
}

#[test]
fn names_and_labels_are_found_wherever_they_stand() {
    let text = r#"sum by (le, a) (rate(x_total{b="1", c=~"2|3", d!="$v"}[5m])) * on (e) group_left y > 0.5 unless z:r offset 1m"#;
    let query = Query::read(text);
    let selector = |metric: &str, matchers: &[(&str, &[&str])]| Selector {
        metric: metric.to_owned(),
        matchers: matchers
            .iter()
            .map(|(label, values)| ((*label).to_owned(), values.iter().map(|v| (*v).to_owned()).collect()))
            .collect(),
    };
    let x = selector("x_total", &[("b", &["1"]), ("c", &["2", "3"]), ("d", &[])]);
    assert_eq!(query.selectors, [x, selector("y", &[]), selector("z:r", &[])]);
    assert_eq!(query.labels, BTreeSet::from(["a", "e", "le"].map(str::to_owned)));
}
