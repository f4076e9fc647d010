//! Edge Side Includes (<https://www.w3.org/TR/esi-lang>).

mod condition;
mod escape;
mod lifetime;
mod parser;
mod tag;
#[cfg(test)]
mod tests;
mod variable;

use bytes::Bytes;
use memchr::memmem;

use self::{condition::Condition, escape::Escape, variable::Variable};
pub use self::{
    lifetime::{Lifetime, vary_by},
    variable::Visitor,
};

/// How deep elements, and the parentheses of a condition, may be nested.
const NESTING_MAX: usize = 16;
/// How many elements, variables and operands a template may have. This bounds the work of an evaluation.
const ITEMS_MAX: usize = 10_000;
/// How many bytes the variables of one evaluation may yield.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// A parsed page.
#[derive(Debug)]
pub struct Template {
    nodes: Vec<Node>,
    bytes: usize,
}

/// What a template is for one request.
#[derive(Debug)]
pub struct Evaluated {
    pub parts: Vec<Part>,
    /// Whether it depends on more of the request than its URL.
    pub is_personal: bool,
    /// How many of its bytes come from variables.
    pub value_bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Part {
    Text(Bytes),
    Include(Include),
    /// `except` replaces all of `attempt` if an include fails there.
    Try {
        attempt: Vec<Part>,
        except: Vec<Part>,
    },
}

/// The URLs are as the template spells them, so they may be relative or invalid.
#[derive(Debug, PartialEq, Eq)]
pub struct Include {
    pub src: Bytes,
    pub alt: Option<Bytes>,
    /// Whether it has `onerror="continue"`.
    pub is_optional: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("ESI elements or parentheses are nested more than {NESTING_MAX} deep")]
    Nesting,
    #[error("the page has more than {ITEMS_MAX} ESI elements and variables")]
    Items,
    #[error("the page's ESI variables yield more than {VALUE_BYTES_MAX} bytes")]
    Values,
}

#[derive(Debug)]
enum Node {
    Text(Bytes),
    Variable(Box<Variable>, Escape),
    Include {
        src: Vec<Node>,
        alt: Option<Vec<Node>>,
        is_optional: bool,
    },
    Try {
        attempt: Vec<Node>,
        except: Vec<Node>,
    },
    /// The first branch whose condition holds, or else the nodes.
    Choose(Vec<(Condition, Vec<Node>)>, Vec<Node>),
}

/// Whether a page may be a template. It is much faster than parsing.
pub fn has_markup(page: &[u8]) -> bool {
    let has_comment =
        memmem::find(page, b"<!--esi").is_some_and(|at| memmem::find(&page[at..], b"-->").is_some());
    has_comment || ["<esi:", "</esi:"].iter().any(|start| memmem::find(page, start.as_bytes()).is_some())
}

impl Template {
    /// `is_script` says that the page is JSON or JavaScript, which decides how variables are escaped.
    pub fn parse(page: &Bytes, is_script: bool) -> Result<Self, LimitError> {
        let (nodes, items) = parser::parse(page, is_script)?;
        Ok(Self { nodes, bytes: page.len() + (items + 1) * 4 * size_of::<Node>() })
    }

    /// About how much memory it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn evaluate(&self, visitor: &impl Visitor) -> Result<Evaluated, LimitError> {
        let mut evaluation = Evaluation { visitor, is_personal: false, value_bytes: 0 };
        let parts = evaluation.parts(&self.nodes)?;
        Ok(Evaluated { parts, is_personal: evaluation.is_personal, value_bytes: evaluation.value_bytes })
    }
}

struct Evaluation<'a> {
    visitor: &'a dyn Visitor,
    is_personal: bool,
    value_bytes: usize,
}

impl Evaluation<'_> {
    fn parts(&mut self, nodes: &[Node]) -> Result<Vec<Part>, LimitError> {
        let mut parts = Vec::with_capacity(nodes.len());
        for node in nodes {
            match node {
                Node::Text(_) | Node::Variable(..) => parts.push(Part::Text(self.text(node)?)),
                Node::Include { src, alt, is_optional } => parts.push(Part::Include(Include {
                    src: self.url(src)?,
                    alt: alt.as_ref().map(|alt| self.url(alt)).transpose()?,
                    is_optional: *is_optional,
                })),
                Node::Try { attempt, except } => {
                    parts.push(Part::Try { attempt: self.parts(attempt)?, except: self.parts(except)? });
                }
                Node::Choose(branches, otherwise) => {
                    let chosen = branches.iter().find(|(condition, _)| condition.holds(self));
                    parts.extend(self.parts(chosen.map_or(otherwise, |(_, nodes)| nodes))?);
                }
            }
        }
        Ok(parts)
    }

    fn url(&mut self, nodes: &[Node]) -> Result<Bytes, LimitError> {
        if let [node] = nodes {
            return self.text(node);
        }
        let pieces: Result<Vec<Bytes>, _> = nodes.iter().map(|node| self.text(node)).collect();
        Ok(pieces?.concat().into())
    }

    fn text(&mut self, node: &Node) -> Result<Bytes, LimitError> {
        let (variable, escape) = match node {
            Node::Text(text) => return Ok(text.clone()),
            Node::Variable(variable, escape) => (variable, escape),
            _ => return Ok(Bytes::new()),
        };
        let text = escape.apply(&self.value(variable), variable.kept_in_urls());
        self.value_bytes += text.len();
        if self.value_bytes > VALUE_BYTES_MAX { Err(LimitError::Values) } else { Ok(text.into()) }
    }

    fn value(&mut self, variable: &Variable) -> Vec<u8> {
        self.is_personal |= variable.is_personal();
        variable.value(self.visitor)
    }
}
