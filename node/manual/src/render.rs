//! Turns the sources into pages, and into the sections that the browser searches.

use std::collections::{BTreeMap, HashMap};

use pulldown_cmark::{Alignment, Event, Tag, TagEnd, html::push_html};
use serde_json::{Value, json};

use crate::sources::{SUMMARY, Source, Sources, parse, resolve};

/// A heading, and the text up to the next one.
#[derive(Default)]
struct Section {
    id: String,
    heading: String,
    text: String,
}

/// The files of the site by their paths.
pub fn site(sources: &Sources) -> BTreeMap<String, Vec<u8>> {
    let template = include_str!("page.html").replace("{menu}", &menu(sources));
    let mut site = BTreeMap::new();
    let mut searched = Vec::new();
    for (path, source) in sources.files.iter().filter(|(path, _)| *path != SUMMARY) {
        let url = sources.url_of(path).expect("each source has a URL");
        let markdown = match source {
            Source::Markdown(markdown) => markdown,
            Source::Verbatim(bytes) => {
                site.insert(url, bytes.clone());
                continue;
            }
        };

        let root = "../".repeat(url.matches('/').count());
        let mut events = with_site_links(sources, path, markdown, &root);
        let sections = sections(&events);
        set_attributes(&mut events, &sections);
        let title = sections.first().map_or(path.as_str(), |first| first.heading.as_str());
        if path.starts_with("docs/") {
            searched.extend(sections.iter().map(|Section { id, heading, text }| {
                json!({ "url": format!("{url}#{id}"), "page": title, "heading": heading, "text": text })
            }));
        }

        // The content comes last, because it may have braces of its own.
        let page = template
            .replace("{root}", &root)
            .replace("{title}", &html(vec![Event::Text(title.into())]))
            .replace("{content}", &html(events));
        site.insert(url, page.into_bytes());
    }
    site.insert("search.json".to_owned(), Value::Array(searched).to_string().into_bytes());
    site
}

/// The summary without its title, as a part of the template.
fn menu(sources: &Sources) -> String {
    let Source::Markdown(summary) = &sources.files[SUMMARY] else { unreachable!("the summary is Markdown") };
    let parts = summary.trim_start_matches("# Summary").replace("\n# ", "\n## ");
    html(with_site_links(sources, SUMMARY, &parts, "")).replace("href=\"", "href=\"{root}")
}

/// Parses a page, and points its links at the site, whose top is at `root`.
fn with_site_links<'a>(sources: &Sources, page: &str, markdown: &'a str, root: &str) -> Vec<Event<'a>> {
    let mut events = Vec::new();
    let mut dropped_end = None;
    for mut event in parse(markdown) {
        match &mut event {
            Event::Start(tag) => {
                let end = tag.to_end();
                if let Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. } = tag
                    && let Some(target) = resolve(page, dest_url)
                {
                    if let Some(url) = sources.url_of(&target) {
                        let fragment = dest_url.find('#').map_or("", |at| &dest_url[at..]);
                        *dest_url = format!("{root}{url}{fragment}").into();
                    } else if !page.starts_with("docs/") {
                        // The site ends here, so only the text of the link stays.
                        dropped_end = Some(end);
                        continue;
                    }
                }
            }
            Event::End(end) if dropped_end == Some(*end) => {
                dropped_end = None;
                continue;
            }
            _ => {}
        }
        events.push(event);
    }
    events
}

fn sections(events: &[Event<'_>]) -> Vec<Section> {
    let mut sections = Vec::<Section>::new();
    let mut uses = HashMap::<String, usize>::new();
    for event in events {
        if matches!(event, Event::Start(Tag::Heading { .. })) {
            sections.push(Section::default());
        }
        let Some(section) = sections.last_mut() else { continue };
        match event {
            Event::Text(text) | Event::Code(text) => section.text.push_str(text),
            Event::SoftBreak
            | Event::Start(Tag::List(_))
            | Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::TableCell) => {
                section.text.push(' ');
            }
            Event::End(TagEnd::Heading(_)) => {
                section.heading = std::mem::take(&mut section.text);
                let id = anchor(&section.heading);
                let earlier = uses.entry(id.clone()).or_default();
                section.id = if *earlier == 0 { id } else { format!("{id}-{earlier}") };
                *earlier += 1;
            }
            _ => {}
        }
    }
    sections
}

/// The id that GitHub and mdBook give a heading: punctuation is dropped, and spaces become hyphens.
fn anchor(heading: &str) -> String {
    let mut id = heading.to_lowercase();
    id.retain(|c| c.is_alphanumeric() || " -_".contains(c));
    id.replace(' ', "-")
}

/// Gives headings their ids, and takes the alignment from tables, since it would be an inline style.
fn set_attributes(events: &mut [Event<'_>], sections: &[Section]) {
    let mut ids = sections.iter().map(|section| section.id.clone());
    for event in events {
        match event {
            Event::Start(Tag::Heading { id, .. }) => *id = ids.next().map(Into::into),
            Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
            _ => {}
        }
    }
}

fn html(events: Vec<Event<'_>>) -> String {
    let mut html = String::new();
    push_html(&mut html, events.into_iter());
    html
}
