//! Pages, which may hold what visitors wrote.

use bytes::Bytes;
use starling_markup::{
    esi::{Part, Template, Visitor, has_markup},
    html::{Options, Rewriter},
};

struct Browser;

impl Visitor for Browser {
    fn target(&self) -> &str {
        "/a?b=%3C1"
    }

    fn field(&self, _: &str) -> Option<&[u8]> {
        Some(b"a=<'\"; b=2")
    }
}

/// A page without markup stays as it is.
pub fn esi(bytes: &[u8]) {
    let page = Bytes::copy_from_slice(bytes);
    let evaluated = Template::parse(&page, false).and_then(|template| template.evaluate(&Browser));
    if !has_markup(&page) && !page.is_empty() {
        assert_eq!(evaluated.expect("it has no elements").parts, [Part::Text(page)]);
    }
}

/// The result does not depend on how the page is split.
pub fn html(bytes: &[u8]) {
    let rewrite = |piece_bytes| {
        let mut rewriter = Rewriter::new(Options {
            https_hosts: vec!["a.org".to_owned()],
            eager_images: Some(1),
            script: Some("/s.js".to_owned()),
            rum_script: None,
            policy: String::new(),
        });
        let mut pieces: Vec<_> =
            bytes.chunks(piece_bytes).map(|piece| rewriter.write(Bytes::copy_from_slice(piece))).collect();
        pieces.push(rewriter.end());
        pieces.concat()
    };
    assert_eq!(rewrite(usize::MAX), rewrite(13));
}
