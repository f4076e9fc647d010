//! Which derived object a request asks for.
//!
//! The client's node turns the request into one for the original, and notes the recipe, which extends the key.
//! Rules, signatures and purges thus see the original's URL, whichever variant is asked for.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use http::{HeaderValue, Method, StatusCode, header};
use quick_cache::sync::Cache;
use starling_images::{Format, OptionError, Options};
use starling_markup::esi::vary_by;
use starling_outcomes::savings::Feature;
use starling_proto::{
    FieldList,
    cache::{fields, key::split_query},
};

use super::{
    dictionaries::{self, Dictionary},
    settings::ImageSettings,
};
use crate::{RoutedRequest, Service, ServiceSettings, synthetic::Synthetic, types::Request};

/// The field with the recipe, between nodes.
pub const RECIPE: &str = "starling-derive";
/// Marks every answer to a recipe. A peer's answer without it comes from a release that knows none.
pub const DERIVED: &str = "starling-derived";
/// How many bytes shorter the body is than what the client would have got otherwise.
pub const SAVED: &str = "starling-saved";
/// Cloudflare's URLs continue with the options, a slash and the original.
pub(crate) const IMAGE_PATH: &str = "/cdn-cgi/image/";
/// Fastly's parameters apply to these files. Elsewhere, `width` and `format` belong to the application.
const RESIZED: [&str; 5] = ["jpg", "jpeg", "png", "gif", "webp"];
const CONVERTED: [&str; 3] = ["jpg", "jpeg", "png"];
/// A service remembers the meaning of so many options, of at most this length.
const KNOWN_MAX: usize = 256;
const KNOWN_BYTES_MAX: usize = 512;

#[derive(Clone)]
pub enum Recipe {
    Image(Occasion, Options),
    Delta(Dictionary),
}

/// Why an image is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// The URL has options.
    Named,
    /// They leave the format to `Accept`.
    Negotiated,
    /// The URL is the original's.
    Converted,
}

impl Occasion {
    fn as_str(self) -> &'static str {
        match self {
            Self::Named => "image",
            Self::Negotiated => "negotiated",
            Self::Converted => "converted",
        }
    }
}

impl Recipe {
    pub fn of(request: &RoutedRequest) -> Option<Self> {
        let (kind, rest) = request.notes.recipe.as_ref()?.split_once(' ')?;
        let occasions = [Occasion::Named, Occasion::Negotiated, Occasion::Converted];
        match occasions.into_iter().find(|occasion| occasion.as_str() == kind) {
            Some(occasion) => Some(Self::Image(occasion, Options::from_list(rest).ok()?)),
            None => Dictionary::parse(rest).map(Self::Delta),
        }
    }
}

impl fmt::Display for Recipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Image(occasion, options) => write!(f, "{} {options}", occasion.as_str()),
            Self::Delta(dictionary) => write!(f, "delta {dictionary}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum UrlError {
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error("the options must be followed by a slash and the path of an image")]
    NoOriginal,
    #[error("the original must be on this host")]
    OtherHost,
}

/// Whether the request is for a derived object.
#[inline]
pub fn is_derived(request: &RoutedRequest) -> bool {
    request.notes.recipe.is_some()
}

/// Turns a client's request for a derived object into one for its original, with a recipe. Returns the client's target,
/// if it has options.
#[inline]
pub(crate) fn apply(
    service: &Service,
    request: &mut RoutedRequest,
) -> Result<Option<String>, Box<Synthetic>> {
    let settings = &service.settings;
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return Ok(None);
    }
    let image =
        settings.images.as_ref().map(|images| for_image(&service.recipes, images, request)).transpose();
    let refusal =
        |error: UrlError| Synthetic::new(StatusCode::BAD_REQUEST, "image-options", error.to_string());
    let replaced = image.map_err(refusal)?.flatten();
    if !is_derived(request)
        && let Some(dictionary) = Dictionary::offered(settings, request)
    {
        request.notes.recipe = Some(Recipe::Delta(dictionary).to_string().into());
    }
    Ok(replaced)
}

/// The same for a rewritten target that has options.
pub(crate) fn apply_to_rewritten(
    service: &Service,
    request: &mut RoutedRequest,
    target: &mut String,
) -> Result<(), Box<Synthetic>> {
    let recipe = request.notes.recipe.take();
    std::mem::swap(&mut request.target, target);
    let applied = apply(service, request);
    std::mem::swap(&mut request.target, target);
    if applied?.is_none() {
        request.notes.recipe = recipe;
    }
    Ok(())
}

/// Gives a redirect that ends in the original's target the options back, so that it leads to the variant.
pub(crate) fn restore_options(redirect: &mut Synthetic, original: &str, with_options: &str) {
    let start =
        redirect.headers.get(header::LOCATION).and_then(|url| url.to_str().ok()?.strip_suffix(original));
    if let Some(Ok(location)) = start.map(|start| HeaderValue::try_from([start, with_options].concat())) {
        redirect.headers.insert(header::LOCATION, location);
    }
}

/// What options mean for one `Accept`. A site uses few of them, and reading them would add a tenth to a hit.
#[derive(Default)]
pub(crate) struct Recipes(OnceLock<Box<Cache<Vec<u8>, Arc<Meaning>>>>);

struct Meaning {
    recipe: Option<Arc<str>>,
    /// The other parameters, if there are options.
    query: Option<String>,
}

/// The part of a target that may have options.
#[derive(Clone, Copy)]
enum Written<'a> {
    List(&'a str),
    Query(&'a str),
}

/// The image's part of [`apply`].
fn for_image(
    known: &Recipes,
    images: &ImageSettings,
    request: &mut RoutedRequest,
) -> Result<Option<String>, UrlError> {
    let Some((written, start)) = split(&request.authority, &request.target)? else { return Ok(None) };
    let converts = is_converted(images, request);
    let (kind, text) = match written {
        Written::List(list) => (b'l', list),
        Written::Query("") if !converts => return Ok(None),
        Written::Query(query) => (b'q', query),
    };
    let accept = fields::joined(&request.fields, &header::ACCEPT).unwrap_or_default();
    let key = [&[kind, converts.into()], text.as_bytes(), b"\n", &accept].concat();
    let known = known.0.get_or_init(|| Box::new(Cache::new(KNOWN_MAX)));
    let meaning = match known.get(&key) {
        Some(meaning) => meaning,
        None => {
            let meaning = Arc::new(Meaning::of(written, converts, &accept, images)?);
            if key.len() <= KNOWN_BYTES_MAX {
                known.insert(key, Arc::clone(&meaning));
            }
            meaning
        }
    };
    let original = meaning.query.as_ref().map(|query| joined(start, query));
    request.notes.recipe.clone_from(&meaning.recipe);
    Ok(original.map(|original| std::mem::replace(&mut request.target, original)))
}

impl Meaning {
    fn of(
        written: Written<'_>,
        converts: bool,
        accept: &[u8],
        images: &ImageSettings,
    ) -> Result<Self, OptionError> {
        let (named, query) = written.read()?.unzip();
        let recipe = named.or_else(|| converts.then(Options::automatic)).and_then(|mut options| {
            let varies = options.resolve(accept, &images.formats, images.quality, &images.widths);
            let occasion = match (&query, options.format()) {
                (Some(_), _) if varies => Occasion::Negotiated,
                (Some(_), _) => Occasion::Named,
                (None, Some(Format::Webp | Format::Avif)) => Occasion::Converted,
                (None, _) => return None,
            };
            Some(Recipe::Image(occasion, options).to_string().into())
        });
        Ok(Self { recipe, query })
    }
}

impl Written<'_> {
    /// The options and the other parameters.
    fn read(self) -> Result<Option<(Options, String)>, OptionError> {
        match self {
            Self::List(list) => Ok(Some((Options::from_list(list)?, String::new()))),
            Self::Query(query) => Options::from_query(query),
        }
    }
}

/// Where a target may have options, and how the original's target begins.
fn split<'a>(authority: &str, target: &'a str) -> Result<Option<(Written<'a>, &'a str)>, UrlError> {
    let (path, query) = split_query(target);
    let Some(rest) = path.strip_prefix(IMAGE_PATH) else {
        return Ok(has_extension(path, &RESIZED).then_some((Written::Query(query.unwrap_or_default()), path)));
    };
    let (list, _) = rest.split_once('/').filter(|(_, path)| !path.is_empty()).ok_or(UrlError::NoOriginal)?;
    let source = &target[IMAGE_PATH.len() + list.len() + 1..];
    let start = match source.strip_prefix("https://").or_else(|| source.strip_prefix("http://")) {
        Some(url) => {
            url.strip_prefix(authority).filter(|path| path.starts_with('/')).ok_or(UrlError::OtherHost)?
        }
        None => source,
    };
    Ok(Some((Written::List(list), start)))
}

fn joined(start: &str, query: &str) -> String {
    ["/", start.strip_prefix('/').unwrap_or(start), if query.is_empty() { "" } else { "?" }, query].concat()
}

/// The target of the original, if `target` at this authority names a variant.
pub fn original_target(settings: &ServiceSettings, authority: &str, target: &str) -> Option<String> {
    settings.images.as_ref()?;
    let (written, start) = split(authority, target).ok()??;
    written.read().ok()?.map(|(_, query)| joined(start, &query))
}

/// Whether this is the name of a file that objects are derived from.
pub fn may_be_original(settings: &ServiceSettings, target: &str) -> bool {
    let path = split_query(target).0;
    (settings.images.is_some() && has_extension(path, &RESIZED))
        || dictionaries::pattern_of(settings, path).is_some()
}

fn is_converted(images: &ImageSettings, request: &Request) -> bool {
    images.convert && has_extension(split_query(&request.target).0, &CONVERTED)
}

fn has_extension(path: &str, known: &[&str]) -> bool {
    path.rsplit_once('.').is_some_and(|(_, end)| known.iter().any(|known| end.eq_ignore_ascii_case(known)))
}

/// Whether this node can make what a peer asks for.
pub(crate) fn can_make(settings: &ServiceSettings, request: &RoutedRequest) -> bool {
    match Recipe::of(request) {
        Some(Recipe::Image(..)) => settings.images.is_some(),
        Some(Recipe::Delta(_)) => !settings.dictionaries.is_empty(),
        None => !is_derived(request),
    }
}

/// Names the request fields that chose a response, counts what it saved, and removes the marks of its source.
pub fn finish(service: &Service, request: &RoutedRequest, status: StatusCode, fields: &mut FieldList) {
    let recipe = request.notes.recipe.as_deref().unwrap_or_default();
    let is_for = |occasion: Occasion| recipe.starts_with(occasion.as_str());
    let is_image = is_for(Occasion::Named) || is_for(Occasion::Negotiated);
    let saved_bytes = fields.get(SAVED).and_then(|bytes| str::from_utf8(bytes).ok()?.parse().ok());
    if let Some(bytes) = saved_bytes.filter(|_| status == StatusCode::OK && request.method == Method::GET) {
        let feature =
            if is_image || is_for(Occasion::Converted) { Feature::Images } else { Feature::Dictionaries };
        service.counted.counters.savings.count(feature, bytes);
    }
    fields.remove(SAVED);
    fields.remove(DERIVED);
    if !(status.is_success() || status == StatusCode::NOT_MODIFIED) {
        return;
    }
    let converts = || service.settings.images.as_ref().is_some_and(|images| is_converted(images, request));
    if is_for(Occasion::Negotiated) || (!is_image && converts()) {
        vary_by(fields, "Accept");
    } else if !is_image {
        dictionaries::announce(&service.settings, request, fields);
    }
}

impl ServiceSettings {
    /// Whether the service has derived objects.
    #[inline]
    #[doc(hidden)]
    pub fn derives(&self) -> bool {
        self.images.is_some() || !self.dictionaries.is_empty()
    }
}
