//! A page that is assembled from parts carries their tags and URLs, wherever it is stored.
//!
//! The node never stores an assembled page, but a function that has fetched one may. All that the function stores or
//! returns from then on gets the tags, so it does not matter which fields it keeps.

use starling_proto::{
    FieldList,
    cache::fields::{CACHE_TAG, SURROGATE_KEY},
};

use super::call::Call;

impl Call {
    /// Adds the tags of all parts so far to the fields of a response.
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
    pub fn has_part_tags(&self, tags: &[String]) -> bool {
        let gathered = self.parent.gathered.lock();
        !gathered.ingredients.lacks_part_tags
            && gathered.ingredients.part_tags.iter().all(|tag| tags.contains(tag))
    }
}
