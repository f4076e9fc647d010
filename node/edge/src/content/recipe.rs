//! Which derived object a request asks for.
//!
//! The client's node turns the request into one for the original, and notes the recipe in a field that extends the key.
//! Rules, signatures and purges thus see the original's URL, whichever variant is asked for.

use std::{borrow::Cow, fmt};

use http::{HeaderValue, Method, StatusCode, header};
use starling_images::{Format, OptionError, Options};
use starling_proto::{
    FieldList,
    cache::{fields, key::split_query},
};

use super::{
    Feature, ImageSettings,
    derive::{DERIVED, SAVED},
    dictionaries::{self, Dictionary},
};
use crate::{Service, ServiceSettings, synthetic::Synthetic, types::Request};

/// The request field with the recipe. No origin gets it.
pub const RECIPE: &str = "starling-derive";
/// Cloudflare's URLs continue with the options, a slash and the original.
const IMAGE_PATH: &str = "/cdn-cgi/image/";
/// A peer is asked for this path followed by the original's. An earlier release forwards a client's copy of [`RECIPE`], and
/// would otherwise store a variant as its original.
const PEER_PATH: &str = "/cdn-cgi/derived";
/// Fastly's parameters apply to these files. Elsewhere, `width` and `format` belong to the application.
const RESIZED: [&str; 5] = ["jpg", "jpeg", "png", "gif", "webp"];
const CONVERTED: [&str; 3] = ["jpg", "jpeg", "png"];

pub(crate) enum Recipe {
    Image(Occasion, Options),
    Delta(Dictionary),
}

/// Why an image is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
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
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let (kind, rest) = str::from_utf8(request.fields.get(RECIPE)?).ok()?.split_once(' ')?;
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
pub(crate) fn is_derived(request: &Request) -> bool {
    request.fields.has(RECIPE)
}

/// Turns a client's request for a derived object into one for its original, with a recipe. Returns the client's target,
/// if it has options.
#[inline]
pub(crate) fn apply(service: &Service, request: &mut Request) -> Result<Option<String>, Box<Synthetic>> {
    request.fields.remove(RECIPE);
    let settings = &service.settings;
    if !settings.derives() || !matches!(request.method, Method::GET | Method::HEAD) {
        return Ok(None);
    }
    let mut replaced = None;
    let image = settings.images.as_ref().map(|images| of_image(images, request, &mut replaced)).transpose();
    let image =
        image.map_err(|error| Synthetic::new(StatusCode::BAD_REQUEST, "image-options", error.to_string()))?;
    let delta = || Dictionary::offered(settings, request).map(Recipe::Delta);
    if let Some(recipe) = image.flatten().or_else(delta) {
        request.fields.add(RECIPE, recipe.to_string());
    }
    Ok(replaced)
}

/// Gives a redirect that ends in the original's target the options back, so that it leads to the variant.
pub(crate) fn restore_options(redirect: &mut Synthetic, original: &str, with_options: &str) {
    let start =
        redirect.headers.get(header::LOCATION).and_then(|url| url.to_str().ok()?.strip_suffix(original));
    if let Some(Ok(location)) = start.map(|start| HeaderValue::try_from([start, with_options].concat())) {
        redirect.headers.insert(header::LOCATION, location);
    }
}

fn of_image(
    images: &ImageSettings,
    request: &mut Request,
    replaced: &mut Option<String>,
) -> Result<Option<Recipe>, UrlError> {
    let (mut options, is_named) = match split(&request.authority, &request.target)? {
        Some((options, original)) => {
            *replaced = Some(std::mem::replace(&mut request.target, original));
            (options, true)
        }
        None if is_converted(images, request) => (Options::automatic(), false),
        None => return Ok(None),
    };
    let accept = fields::joined(&request.fields, &header::ACCEPT).unwrap_or_default();
    let varies = options.resolve(&accept, &images.formats, images.quality, &images.widths);
    Ok(match (is_named, varies) {
        (true, false) => Some(Recipe::Image(Occasion::Named, options)),
        (true, true) => Some(Recipe::Image(Occasion::Negotiated, options)),
        (false, _) => matches!(options.format(), Some(Format::Webp | Format::Avif))
            .then(|| Recipe::Image(Occasion::Converted, options)),
    })
}

/// The options in a target, and the target of the original.
fn split(authority: &str, target: &str) -> Result<Option<(Options, String)>, UrlError> {
    let (path, query) = split_query(target);
    if let Some(rest) = path.strip_prefix(IMAGE_PATH) {
        let (list, _) =
            rest.split_once('/').filter(|(_, path)| !path.is_empty()).ok_or(UrlError::NoOriginal)?;
        let source = &target[IMAGE_PATH.len() + list.len() + 1..];
        let path = match source.strip_prefix("https://").or_else(|| source.strip_prefix("http://")) {
            Some(url) => {
                url.strip_prefix(authority).filter(|path| path.starts_with('/')).ok_or(UrlError::OtherHost)?
            }
            None => source,
        };
        return Ok(Some((Options::from_list(list)?, format!("/{}", path.strip_prefix('/').unwrap_or(path)))));
    }
    let Some(query) = query.filter(|_| has_extension(path, &RESIZED)) else { return Ok(None) };
    let original = |rest: String| if rest.is_empty() { path.to_owned() } else { format!("{path}?{rest}") };
    Ok(Options::from_query(query)?.map(|(options, rest)| (options, original(rest))))
}

/// The target of the original, if `target` at this authority names a variant.
pub fn original_target(settings: &ServiceSettings, authority: &str, target: &str) -> Option<String> {
    settings.images.as_ref()?;
    split(authority, target).ok()?.map(|(_, original)| original)
}

/// Whether this is the name of a file that objects are derived from.
pub(crate) fn may_be_original(settings: &ServiceSettings, target: &str) -> bool {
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

/// The target that a peer is asked for.
pub(crate) fn target_for_peers(request: &Request) -> Cow<'_, str> {
    if is_derived(request) {
        format!("{PEER_PATH}{}", request.target).into()
    } else {
        (&request.target).into()
    }
}

/// Undoes [`target_for_peers`]. Returns whether this node can make what the peer asks for.
pub(crate) fn accept_from_peer(settings: &ServiceSettings, request: &mut Request) -> bool {
    match request.target.strip_prefix(PEER_PATH).filter(|path| path.starts_with('/') && is_derived(request)) {
        Some(original) => request.target = original.to_owned(),
        None => {
            request.fields.remove(RECIPE);
            return true;
        }
    }
    match Recipe::of(request) {
        Some(Recipe::Image(..)) => settings.images.is_some(),
        Some(Recipe::Delta(_)) => !settings.dictionaries.is_empty(),
        None => false,
    }
}

/// Names the request fields that chose a response, counts what it saved, and removes the marks of its source.
pub(crate) fn finish(service: &Service, request: &Request, status: StatusCode, fields: &mut FieldList) {
    let recipe = request.fields.get(RECIPE).unwrap_or_default();
    let is_for = |occasion: Occasion| recipe.starts_with(occasion.as_str().as_bytes());
    let is_image = is_for(Occasion::Named) || is_for(Occasion::Negotiated);
    let saved_bytes = fields.get(SAVED).and_then(|bytes| str::from_utf8(bytes).ok()?.parse().ok());
    if let Some(bytes) = saved_bytes.filter(|_| status == StatusCode::OK && request.method == Method::GET) {
        let feature =
            if is_image || is_for(Occasion::Converted) { Feature::Images } else { Feature::Dictionaries };
        service.count_content(feature, bytes);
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

pub(super) fn vary_by(fields: &mut FieldList, name: &str) {
    if !fields.all("vary").flat_map(fields::list).any(|known| known.eq_ignore_ascii_case(name.as_bytes())) {
        fields.add_member("vary", name.as_bytes());
    }
}

impl ServiceSettings {
    /// Whether the service has derived objects.
    #[inline]
    pub(crate) fn derives(&self) -> bool {
        self.images.is_some() || !self.dictionaries.is_empty()
    }
}
