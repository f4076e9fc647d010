//! Turns a page into nodes. Comments and CDATA sections hide the elements in them. Other HTML is plain text to ESI.

use std::mem::take;

use bytes::Bytes;
use memchr::{memchr2, memmem};

use super::{
    ITEMS_MAX, LimitError, NESTING_MAX, Node,
    condition::Condition,
    escape::{Context, Escape},
    has_markup,
    tag::Tag,
    variable::Variable,
};

/// Returns the nodes, and how many items count towards [`ITEMS_MAX`].
pub fn parse(page: &Bytes, is_script: bool) -> Result<(Vec<Node>, usize), LimitError> {
    let context = memmem::find(page, b"<esi:vars").map(|_| Context::new(is_script));
    let mut parser =
        Parser { page, nodes: Vec::new(), open: Vec::new(), is_removing: false, context, items: 0 };
    let (mut text_start, mut at, mut is_in_esi_comment) = (0, 0, false);
    // As in Varnish, a `<!--esi` without an end does not make a page a template.
    if !has_markup(page) {
        at = page.len();
    }
    while let Some(found) = memchr2(b'<', if is_in_esi_comment { b'-' } else { b'<' }, &page[at..]) {
        at += found;
        let rest = &page[at..];
        let tag = rest.strip_prefix(b"<esi:").or_else(|| rest.strip_prefix(b"</esi:")).map(Tag::read);
        let length = match &tag {
            Some((_, after)) => rest.len() - after.len(),
            None if rest.starts_with(b"<!--esi") => "<!--esi".len(),
            None if rest.starts_with(b"-->") => "-->".len(),
            None => {
                at += hidden_bytes(rest, is_in_esi_comment);
                continue;
            }
        };
        parser.text(&page[text_start..at])?;
        count(&mut parser.items)?;
        match tag {
            Some((Some(tag), _)) if rest[1] == b'/' => parser.end_tag(&tag),
            Some((Some(tag), _)) => parser.start_tag(&tag)?,
            Some((None, _)) => {}
            None => is_in_esi_comment = rest[0] == b'<',
        }
        at += length;
        text_start = at;
    }
    parser.text(&page[text_start..])?;
    parser.close_to(0);
    Ok((parser.nodes, parser.items))
}

/// The length of the comment or CDATA section at the start, or else 1.
fn hidden_bytes(text: &[u8], is_in_esi_comment: bool) -> usize {
    let until = |start: &str, end: &str| {
        let rest = text.strip_prefix(start.as_bytes())?;
        Some(memmem::find(rest, end.as_bytes()).map_or(text.len(), |at| start.len() + at + end.len()))
    };
    let comment = if is_in_esi_comment { None } else { until("<!--", "-->") };
    comment.or_else(|| until("<![CDATA[", "]]>")).unwrap_or(1)
}

pub fn count(items: &mut usize) -> Result<(), LimitError> {
    *items += 1;
    if *items > ITEMS_MAX { Err(LimitError::Items) } else { Ok(()) }
}

struct Parser<'a> {
    page: &'a Bytes,
    /// The content of the innermost open element.
    nodes: Vec<Node>,
    open: Vec<Open>,
    is_removing: bool,
    /// It is tracked only in pages that can have variables in their text.
    context: Option<Context>,
    items: usize,
}

struct Open {
    name: &'static str,
    element: Element,
    /// The nodes of its parent so far.
    before: Vec<Node>,
}

enum Element {
    Vars,
    /// `try` or `choose`, which its branches fill in.
    Branching(Node),
    When(Condition),
    /// `attempt`, `except` or `otherwise`.
    Branch,
}

impl Parser<'_> {
    fn text(&mut self, text: &[u8]) -> Result<(), LimitError> {
        if self.is_removing || text.is_empty() {
            return Ok(());
        }
        let text = self.page.slice_ref(text);
        if self.open.iter().any(|open| open.name == "vars") {
            self.nodes.extend(with_variables(&text, self.context.as_mut(), &mut self.items)?);
        } else {
            self.context.iter_mut().for_each(|context| context.advance(&text));
            self.nodes.push(Node::Text(text));
        }
        Ok(())
    }

    fn start_tag(&mut self, tag: &Tag<'_>) -> Result<(), LimitError> {
        let (name, element) = match tag.name {
            _ if self.is_removing => return Ok(()),
            b"include" => return self.include(tag),
            b"remove" => {
                self.is_removing = !tag.is_empty;
                return Ok(());
            }
            b"vars" => ("vars", Element::Vars),
            b"try" => ("try", Element::Branching(Node::Try { attempt: Vec::new(), except: Vec::new() })),
            b"attempt" => ("attempt", Element::Branch),
            b"except" => ("except", Element::Branch),
            b"choose" => ("choose", Element::Branching(Node::Choose(Vec::new(), Vec::new()))),
            b"when" => {
                let test = tag.attribute("test").unwrap_or_default();
                ("when", Element::When(Condition::parse(&test, &mut self.items)?))
            }
            b"otherwise" => ("otherwise", Element::Branch),
            _ => return Ok(()),
        };
        if self.open.len() == NESTING_MAX {
            return Err(LimitError::Nesting);
        }
        self.open.push(Open { name, element, before: take(&mut self.nodes) });
        if tag.is_empty {
            self.close_to(self.open.len() - 1);
        }
        Ok(())
    }

    fn include(&mut self, tag: &Tag<'_>) -> Result<(), LimitError> {
        let mut url = |name| {
            tag.attribute(name).map(|url| with_variables(&url.into(), None, &mut self.items)).transpose()
        };
        if let (Some(src), alt) = (url("src")?, url("alt")?) {
            let is_optional = tag.attribute("onerror").is_some_and(|value| value == b"continue");
            self.nodes.push(Node::Include { src, alt, is_optional });
        }
        Ok(())
    }

    fn end_tag(&mut self, tag: &Tag<'_>) {
        if self.is_removing {
            self.is_removing = tag.name != b"remove" || tag.is_empty;
        } else if let Some(depth) = self.open.iter().rposition(|open| open.name.as_bytes() == tag.name) {
            self.close_to(depth);
        }
    }

    /// Closes elements until `depth` are open. Text between branches, and a branch outside its parent, are dropped.
    fn close_to(&mut self, depth: usize) {
        while self.open.len() > depth
            && let Some(Open { name, element, before }) = self.open.pop()
        {
            let content = std::mem::replace(&mut self.nodes, before);
            let parent = match self.open.last_mut() {
                Some(Open { element: Element::Branching(parent), .. }) => Some(parent),
                _ => None,
            };
            match (name, element, parent) {
                (_, Element::Vars, _) => self.nodes.extend(content),
                (_, Element::Branching(node), _) => self.nodes.push(node),
                (_, Element::When(test), Some(Node::Choose(branches, _))) => branches.push((test, content)),
                ("attempt", _, Some(Node::Try { attempt: branch, .. }))
                | ("except", _, Some(Node::Try { except: branch, .. }))
                | ("otherwise", _, Some(Node::Choose(_, branch))) => *branch = content,
                _ => {}
            }
        }
    }
}

/// Splits text at its variables. Without a context, it is a URL.
fn with_variables(
    text: &Bytes,
    mut context: Option<&mut Context>,
    items: &mut usize,
) -> Result<Vec<Node>, LimitError> {
    let (mut nodes, mut start) = (Vec::new(), 0);
    for at in memmem::find_iter(text, b"$(").chain([text.len()]) {
        let mut rest = &text[at..];
        let variable = Variable::read(&mut rest);
        if at < start || (variable.is_none() && at < text.len()) {
            continue;
        }
        if at > start {
            context.iter_mut().for_each(|context| context.advance(&text[start..at]));
            nodes.push(Node::Text(text.slice(start..at)));
        }
        if let Some(variable) = variable {
            count(items)?;
            let escape = context.as_ref().map_or(Escape::Url, |context| context.escape());
            nodes.push(Node::Variable(Box::new(variable), escape));
        }
        start = text.len() - rest.len();
    }
    Ok(nodes)
}
