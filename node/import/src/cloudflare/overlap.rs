//! Recognises conditions that no request meets both of, such as those for two hosts or two folders.

use std::sync::LazyLock;

use regex::Regex;

use super::condition::conjuncts;

/// A comparison of a part of the URL with strings that have no escapes.
static COMPARISON: LazyLock<Regex> = LazyLock::new(|| {
    let field = r"http\.(?:host|request\.(?:full_uri|uri(?:\.path(?:\.extension)?)?))";
    let strings = r#"(?:\s*r?"[^"\\%]*")+\s*"#;
    let operator = r"eq|==|in|(?:strict )?wildcard|,";
    Regex::new(&format!(r"^(starts_with\(|ends_with\(|)({field})\s*(?:{operator})\s*\{{?({strings})[)}}]?$"))
        .expect("the pattern is valid")
});

/// Some of what a condition demands. Each field has one of its shapes.
pub(super) struct Outline(Vec<(String, Vec<Shape>)>);

/// How a text begins and ends, in lower case. Line feeds mark its two ends, so a whole text fits no longer one.
struct Shape {
    start: String,
    end: String,
}

impl Outline {
    pub fn of(condition: &str) -> Self {
        let demand = |part: &String| {
            let (_, [function, field, strings]) = COMPARISON.captures(part)?.extract();
            let shape = |text: &str| {
                let pattern = match function {
                    "starts_with(" => format!("\n{text}*"),
                    "ends_with(" => format!("*{text}\n"),
                    _ => format!("\n{text}\n"),
                };
                // Taking a literal `*` for a wildcard only finds fewer exclusions.
                Shape {
                    start: pattern.split('*').next().unwrap_or_default().to_lowercase(),
                    end: pattern.rsplit('*').next().unwrap_or_default().to_lowercase(),
                }
            };
            Some((field.to_owned(), strings.split('"').skip(1).step_by(2).map(shape).collect()))
        };
        Self(conjuncts(condition).iter().filter_map(demand).collect())
    }

    /// `false` if that is not known.
    pub fn excludes(&self, other: &Self) -> bool {
        self.0.iter().any(|(field, shapes)| {
            let mut demands = other.0.iter().filter(|(known, _)| known == field);
            demands
                .any(|(_, others)| !shapes.iter().any(|shape| others.iter().any(|other| shape.fits(other))))
        })
    }
}

impl Shape {
    fn fits(&self, other: &Self) -> bool {
        (self.start.starts_with(&other.start) || other.start.starts_with(&self.start))
            && (self.end.ends_with(&other.end) || other.end.ends_with(&self.end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_exclude_each_other_only_if_no_url_meets_both() {
        let outline =
            |text: &str| Outline::of(&text.replace("PATH", "http.request.uri.path").replace('\'', "\""));
        for (one, other, expected) in [
            ("starts_with(PATH, '/a/')", "(PATH wildcard r'/b/*' and ssl)", true),
            ("starts_with(PATH, '/a/')", "PATH wildcard '/A/b/*'", false),
            ("starts_with(PATH, '/a/')", "ends_with(PATH, '.css')", false),
            ("PATH wildcard '*.js'", "ends_with(PATH, '.css')", true),
            ("PATH eq '/a'", "PATH in {'/ab' '/b/a'}", true),
            ("PATH eq '/a'", "PATH in {'/b' '/a'}", false),
            ("PATH eq '/a'", "not PATH eq '/b'", false),
            ("PATH eq '/a'", "PATH eq '/b' or ssl", false),
            ("PATH eq '/a'", "http.host eq 'b'", false),
        ] {
            assert_eq!(outline(one).excludes(&outline(other)), expected, "{one} and {other}");
        }
    }
}
