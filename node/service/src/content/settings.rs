//! The keys of `images` and `html` in a service.

use starling_images::Format;

starling_proto::settings! {
    /// The edge [resizes and converts images](images.md). An empty table turns that on.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ImageSettings {
        /// A URL that ends in `.jpg`, `.jpeg` or `.png` is converted also without any option, if that makes it smaller.
        convert: bool = boolean().default(false),
        /// An automatic format is the first of these that the client accepts.
        formats: Vec<Format> = choice(&[("webp", Format::Webp), ("avif", Format::Avif)]).list_or(&["webp", "avif"]),
        /// A URL without a quality gets this one.
        quality: u8 = number(1..=100).default(85),
        /// A width is rounded up to one of these. With none, every width is made.
        widths: Vec<u32> = number(1..=16_383).list(),
        /// An original with more pixels is refused.
        pixels_max: u64 = number(1..).default(100_000_000),
        /// A longer original is refused.
        bytes_max: u64 = bytes(1..=128 << 20).default("50MiB"),
        /// A node makes so many variants of one original. A request for another one gets the original.
        variants_max: usize = number(1..=1_024).default(64),
    }

    /// The edge [rewrites HTML](html.md).
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct HtmlSettings {
        /// `http://` links to the service's hosts become `https://`.
        https_links: bool = boolean().default(true),
        /// So do links to these hosts.
        https_hosts: Vec<String> = text().list(),
        /// Images get `loading="lazy"`, except the first ones.
        lazy_images: bool = boolean().default(false),
        /// So many images of a page load at once.
        eager_images: usize = number(0..).default(3),
        /// Each page loads the script at this URL.
        script: Option<String> = text().optional(),
    }
}
