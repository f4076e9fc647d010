//! A page that is assembled from parts carries their tags and URLs, wherever it is stored.
//!
//! The node never stores an assembled page, but a function that has fetched one may. All that the function stores or
//! returns from then on gets the tags, so it does not matter which fields it keeps.

use starling_proto::{
    FieldList,
    cache::{
        fields::{CACHE_TAG, SURROGATE_KEY},
        tags,
    },
    purge::Subject,
};
use starling_service::Caller;

use super::{Exchange, function::Call, subrequest::Parent};

impl Parent {
    /// Whether this is a page that a function has fetched. The responses of its fragments then keep their tags.
    pub(super) fn is_page_for_function(&self) -> bool {
        self.caller == Caller::Fragment && !self.visitor.functions.is_empty()
    }

    /// Notes the tags and the URLs of a template or a fragment of this page.
    pub(super) fn note_part(&self, part: Exchange<'_>, fields: &FieldList) {
        if !self.is_page_for_function() {
            return;
        }
        let urls = part.request.other_urls(part.service).chain([part.key.url.as_str().into()]);
        let gathered = &mut *self.gathered.lock();
        gathered.ingredients.part_tags.extend(urls.map(|url| Subject::tag_for_part(&url)));
        match tags::tags(fields, &part.service.settings.policy.tag_headers) {
            Ok(tags) => gathered.ingredients.part_tags.extend(tags),
            Err(_) => gathered.ingredients.lacks_part_tags = true,
        }
    }

    /// Takes over what a page has noted of its parts.
    pub(super) fn adopt_parts(&self, page: &Self) {
        let of_page = &mut page.gathered.lock().ingredients;
        let own = &mut self.gathered.lock().ingredients;
        own.part_tags.append(&mut of_page.part_tags);
        own.lacks_part_tags |= of_page.lacks_part_tags;
    }
}

impl Call {
    /// Adds the tags of all parts so far to the fields of a response.
    #[doc(hidden)]
    pub fn add_part_tags(&self, fields: &mut FieldList) {
        let gathered = self.parent.gathered.lock();
        // Only `Cache-Tag` can hold a tag with a space.
        let (phrases, words): (Vec<&str>, Vec<&str>) =
            gathered.ingredients.part_tags.iter().map(String::as_str).partition(|tag| tag.contains(' '));
        for (name, tags) in [(SURROGATE_KEY, words), (CACHE_TAG, phrases)] {
            if !tags.is_empty() {
                fields.add(name, tags.join(","));
            }
        }
    }

    /// Whether an object with these tags is purged with each of the parts. Otherwise it must not be stored.
    #[doc(hidden)]
    pub fn has_part_tags(&self, tags: &[String]) -> bool {
        let gathered = self.parent.gathered.lock();
        !gathered.ingredients.lacks_part_tags
            && gathered.ingredients.part_tags.iter().all(|tag| tags.contains(tag))
    }
}
