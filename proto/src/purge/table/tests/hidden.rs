//! Selectors that name a URL by its hash.

use super::*;
use crate::purge::Catalog;

const URL: &str = "shop.org/feed?access_token=abc";
/// The format of a hidden URL, which later releases must read.
const FIXTURE: &str = "shop.org/feed 18782c2f2e55ef57 c2VhbGVk";

fn hidden(url: &str) -> Selector {
    Selector::Url(HiddenUrl::name_of(url).expect("it has a parameter"))
}

#[test]
fn a_hidden_url_keeps_its_format() {
    let (fixture, name) = (Selector::Url(FIXTURE.to_owned()), HiddenUrl::name_of(URL).unwrap());
    assert_eq!(HiddenUrl::sealed_selector(&name, "c2VhbGVk"), fixture);
    let parsed = HiddenUrl { name: &name, path: "shop.org/feed", sealed: Some("c2VhbGVk") };
    assert_eq!(HiddenUrl::of(&fixture), Some(parsed));
    assert_eq!(HiddenUrl::of(&Selector::Url(URL.to_owned())), None);
    assert_eq!(check_url(&table(&[hard(1, fixture)]), URL, &stamp(1, 0)), Purged::Hard);
}

#[test]
fn a_hidden_url_covers_its_objects_and_no_others() {
    let urls = [URL, "shop.org/feed;jsessionid=abc", "shop.org/feed?key=a%7Cb"];
    let others = ["shop.org/feed", "shop.org/feed?access_token=abd", "shop.org/food?access_token=abc"];
    for purged in urls {
        let selector = hidden(purged);
        assert_eq!(HiddenUrl::of(&selector).map(|hidden| hidden.path), Some("shop.org/feed"));
        let table = table(&[hard(1, selector)]);
        assert_eq!(table.len(), 1);
        for url in urls.into_iter().chain(others) {
            let expected = if url == purged { Purged::Hard } else { Purged::No };
            assert_eq!(check_url(&table, url, &stamp(1, 0)), expected, "{purged} and {url}");
        }
        assert_eq!(check_url(&table, purged, &stamp(1, 1)), Purged::No);

        let page = Subject { service: "shop", url: "shop.org/", tags: &[Subject::tag_for_part(purged)] };
        assert_eq!(table.check(page, &stamp(1, 0)), Purged::Hard);
    }
    assert_eq!(hidden("shop.org/feed?key=a|b"), hidden(urls[2]));
}

#[test]
fn all_purges_of_a_hidden_url_share_one_selector_which_outlasts_its_text() {
    let name = HiddenUrl::name_of(URL).unwrap();
    let [first, second] = ["one", "two"].map(|sealed| HiddenUrl::sealed_selector(&name, sealed));
    let mut table = table(&[hard(1, first.clone()), hard(2, second)]);
    assert_eq!(table.len(), 1);

    assert_eq!(table.compact(usize::MAX, table.bytes() - 1), 0);
    assert!(table.contains("shop", &first));
    assert_eq!(check_url(&table, URL, &stamp(1, 1)), Purged::Hard);
}

#[test]
fn a_hidden_orphan_is_committed_again_as_it_was() {
    let table = table(&[hard(1, hidden(URL)), entry(2, 1, Mode::Soft, Selector::Tag("other".to_owned()))]);
    let orphans = table.orphans(&Catalog::default()).expect("the first epoch is not carried");
    assert_eq!(orphans.purges[0].selectors, [hidden(URL)]);
}
