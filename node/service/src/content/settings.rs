//! The keys of `images` and `html` in a service.

use starling_images::Format;

starling_proto::settings! {
    /// The edge [resizes and converts images](images.md). An empty table turns that on.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ImageSettings {
        /// An image whose URL ends in `.jpg`, `.jpeg` or `.png` is converted to one of `formats` even if the
        /// URL has no options, if that makes it smaller.
        convert: bool = boolean().default(false),
        /// `format=auto` and `convert` choose the first of these formats that the client accepts.
        formats: Vec<Format> = choice(&[("webp", Format::Webp), ("avif", Format::Avif)]).list_or(&["webp", "avif"]),
        /// A URL without a quality gets this one.
        quality: u8 = number(1..=100).default(85),
        /// A requested width is rounded up to the next of these, or down to the largest. Without the key, any
        /// width is allowed.
        widths: Vec<u32> = number(1..=16_383).list(),
        /// An original with more pixels is refused.
        pixels_max: u64 = number(1..).default(100_000_000),
        /// A longer original is refused.
        bytes_max: u64 = bytes(1..=128 << 20).default("50MiB"),
        /// A node makes at most this many variants of one original. A request for a further variant gets the
        /// original.
        variants_max: usize = number(1..=1_024).default(64),
    }

    /// The edge [rewrites HTML](html.md).
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct HtmlSettings {
        /// `http://` links to the service's hosts become `https://`.
        https_links: bool = boolean().default(true),
        /// `http://` links to these hosts become `https://` too.
        https_hosts: Vec<String> = text().list(),
        /// Images get `loading="lazy"`, except the first `eager_images` of a page.
        lazy_images: bool = boolean().default(false),
        /// `lazy_images` skips this many images at the start of a page.
        eager_images: usize = number(0..).default(3),
        /// Each page loads the script at this URL.
        script: Option<String> = text().optional(),
    }
}
