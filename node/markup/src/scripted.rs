//! Rewrites HTML by the handlers of a script, which may wait in the middle of a chunk.
//!
//! `lol_html` cannot pause, but what its selectors match depends only on the input. So two parsers read each chunk: the
//! first reports the events, and the second meets the same events and applies the script's edits.

use std::{borrow::Cow, cell::RefCell, collections::VecDeque, rc::Rc};

use lol_html::{
    AsciiCompatibleEncoding, DocumentContentHandlers, ElementContentHandlers, HandlerResult, HtmlRewriter,
    MemorySettings, OutputSink, Settings,
    html_content::{Comment, ContentType, Doctype, DocumentEnd, Element, EndTag, TextChunk},
};

const MEMORY_BYTES_MAX: usize = 4 << 20;

/// A selector, or none for the whole document, and the kinds of events that are wanted.
pub type Handler = (Option<String>, Vec<String>);

pub struct Event {
    /// `element`, `endTag`, `text`, `comments`, `doctype` or `end`.
    pub kind: &'static str,
    pub handler: usize,
    /// Where the token begins in the input; for an end tag, where its element does.
    pub token: usize,
    pub texts: Vec<String>,
}

/// A call of a method of `HTMLRewriter`'s types.
pub struct Edit {
    /// The position of the event among those of its chunk. Edits come in this order.
    pub event: usize,
    pub method: String,
    pub text: String,
    /// The value of an attribute, or `html` for content that is markup.
    pub value: String,
}

pub struct Rewriter {
    scanner: Option<HtmlRewriter<'static, Shared>>,
    editor: Option<HtmlRewriter<'static, Shared>>,
    /// The scanned chunk, or none for the end.
    chunk: Option<Vec<u8>>,
    shared: Shared,
}

#[derive(Clone, Default)]
struct Shared(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    is_editing: bool,
    events: Vec<Event>,
    edits: VecDeque<Edit>,
    position: usize,
    output: Vec<u8>,
}

impl Rewriter {
    pub fn new(handlers: &[Handler], charset: &str) -> Result<Self, String> {
        let encoding =
            encoding_rs::Encoding::for_label(charset.as_bytes()).and_then(AsciiCompatibleEncoding::new);
        let encoding = encoding.ok_or_else(|| format!("the charset `{charset}` cannot be rewritten"))?;
        let shared = Shared::default();
        let parser = || {
            shared
                .settings(handlers)
                .map(|settings| HtmlRewriter::new(settings.with_encoding(encoding), shared.clone()))
        };
        Ok(Self { scanner: Some(parser()?), editor: Some(parser()?), chunk: None, shared })
    }

    /// Takes the next chunk, or none at the end. [`apply`](Self::apply) must follow.
    pub fn scan(&mut self, chunk: Option<Vec<u8>>) -> Result<Vec<Event>, String> {
        self.chunk = chunk;
        self.shared.0.replace(State::default());
        feed(&mut self.scanner, self.chunk.as_deref()).map(|()| self.shared.0.take().events)
    }

    /// Returns as much of the result as is known.
    pub fn apply(&mut self, edits: VecDeque<Edit>) -> Result<Vec<u8>, String> {
        self.shared.0.replace(State { is_editing: true, edits, ..State::default() });
        feed(&mut self.editor, self.chunk.as_deref()).map(|()| self.shared.0.take().output)
    }
}

/// A parser that has failed is dropped, since it would panic.
fn feed(slot: &mut Option<HtmlRewriter<'static, Shared>>, chunk: Option<&[u8]>) -> Result<(), String> {
    let mut parser = slot.take().ok_or("the document has ended")?;
    let fed = match chunk {
        Some(chunk) => parser.write(chunk).map(|()| *slot = Some(parser)),
        None => parser.end(),
    };
    fed.map_err(|error| error.to_string())
}

/// Applies an edit if it calls one of these methods, which take content.
macro_rules! content {
    ($token:ident, $edit:ident: $($name:literal $method:ident),*) => {
        match $edit.method.as_str() {
            $($name => $token.$method(&$edit.text, if $edit.value == "html" { ContentType::Html } else { ContentType::Text }),)*
            _ => {}
        }
    };
}

impl Shared {
    fn settings(&self, handlers: &[Handler]) -> Result<Settings<'static, 'static>, String> {
        let memory = MemorySettings::new().with_max_allowed_memory_usage(MEMORY_BYTES_MAX);
        let mut settings = Settings::new().with_memory_settings(memory).with_strict(false);
        for (at, (selector, kinds)) in handlers.iter().enumerate() {
            let (mut of_element, mut of_document) =
                (ElementContentHandlers::default(), DocumentContentHandlers::default());
            for kind in kinds {
                let shared = self.clone();
                let text = |shared: Self| move |text: &mut TextChunk<'_>| shared.text(at, text);
                let comment = |shared: Self| move |comment: &mut Comment<'_>| shared.comment(at, comment);
                match (kind.as_str(), selector.is_some()) {
                    ("element", true) => {
                        of_element = of_element
                            .element(move |element: &mut Element<'_, '_>| shared.element(at, element))
                    }
                    ("text", true) => of_element = of_element.text(text(shared)),
                    ("comments", true) => of_element = of_element.comments(comment(shared)),
                    ("text", false) => of_document = of_document.text(text(shared)),
                    ("comments", false) => of_document = of_document.comments(comment(shared)),
                    ("doctype", false) => {
                        of_document =
                            of_document.doctype(move |doctype: &mut Doctype<'_>| shared.doctype(at, doctype))
                    }
                    ("end", false) => {
                        of_document = of_document.end(move |end: &mut DocumentEnd<'_>| shared.end(at, end))
                    }
                    _ => {}
                }
            }
            settings = match selector {
                Some(text) => {
                    let selector =
                        text.parse().map_err(|error| format!("Parser error: {error} (in `{text}`)"))?;
                    settings.append_element_content_handler((Cow::Owned(selector), of_element))
                }
                None => settings.append_document_content_handler(of_document),
            };
        }
        Ok(settings)
    }

    /// Reports an event in the first pass, and returns its edits in the second.
    fn event(
        &self,
        kind: &'static str,
        (handler, token): (usize, usize),
        texts: impl FnOnce() -> Vec<String>,
    ) -> Vec<Edit> {
        let state = &mut *self.0.borrow_mut();
        if !state.is_editing {
            state.events.push(Event { kind, handler, token, texts: texts() });
        }
        let count = state.edits.iter().take_while(|edit| edit.event == state.position).count();
        state.position += 1;
        state.edits.drain(..count).collect()
    }

    fn element(&self, handler: usize, element: &mut Element<'_, '_>) -> HandlerResult {
        let place = (handler, element.source_location().bytes().start);
        let texts = || {
            let attributes =
                element.attributes().iter().flat_map(|attribute| [attribute.name(), attribute.value()]);
            [element.tag_name(), element.namespace_uri().to_owned()].into_iter().chain(attributes).collect()
        };
        for edit in self.event("element", place, texts) {
            content!(element, edit: "before" before, "after" after, "replace" replace, "prepend" prepend, "append" append, "setInnerContent" set_inner_content);
            match edit.method.as_str() {
                "setAttribute" => element.set_attribute(&edit.text, &edit.value)?,
                "removeAttribute" => element.remove_attribute(&edit.text),
                "rename" => element.set_tag_name(&edit.text)?,
                "remove" => element.remove(),
                "removeAndKeepContent" => element.remove_and_keep_content(),
                _ => {}
            }
        }
        let shared = self.clone();
        let on_end = move |tag: &mut EndTag<'_>| {
            for edit in shared.event("endTag", place, || vec![tag.name()]) {
                content!(tag, edit: "before" before, "after" after, "replace" replace);
                match edit.method.as_str() {
                    "rename" => tag.set_name_str(edit.text),
                    "remove" => tag.remove(),
                    _ => {}
                }
            }
            Ok(())
        };
        if let Some(handlers) = element.end_tag_handlers() {
            handlers.push(Box::new(on_end));
        }
        Ok(())
    }

    fn text(&self, handler: usize, text: &mut TextChunk<'_>) -> HandlerResult {
        let texts =
            || vec![text.as_str().to_owned(), if text.last_in_text_node() { "last" } else { "" }.to_owned()];
        for edit in self.event("text", (handler, text.source_location().bytes().start), texts) {
            content!(text, edit: "before" before, "after" after, "replace" replace);
            (edit.method == "remove").then(|| text.remove());
        }
        Ok(())
    }

    fn comment(&self, handler: usize, comment: &mut Comment<'_>) -> HandlerResult {
        for edit in self
            .event("comments", (handler, comment.source_location().bytes().start), || vec![comment.text()])
        {
            content!(comment, edit: "before" before, "after" after, "replace" replace);
            match edit.method.as_str() {
                "setText" => comment.set_text(&edit.text)?,
                "remove" => comment.remove(),
                _ => {}
            }
        }
        Ok(())
    }

    fn doctype(&self, handler: usize, doctype: &Doctype<'_>) -> HandlerResult {
        let texts = || {
            [doctype.name(), doctype.public_id(), doctype.system_id()].map(Option::unwrap_or_default).to_vec()
        };
        self.event("doctype", (handler, 0), texts);
        Ok(())
    }

    fn end(&self, handler: usize, end: &mut DocumentEnd<'_>) -> HandlerResult {
        for edit in self.event("end", (handler, 0), Vec::new) {
            content!(end, edit: "append" append);
        }
        Ok(())
    }
}

impl OutputSink for Shared {
    fn handle_chunk(&mut self, chunk: &[u8]) {
        let mut state = self.0.borrow_mut();
        if state.is_editing {
            state.output.extend_from_slice(chunk);
        }
    }
}
