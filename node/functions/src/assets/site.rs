//! The assets of one version: which file or redirect a path leads to.

use http::StatusCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use starling_bucket::{BlockId, Bucket, BucketError, File, Package};
use starling_inputs::site::{
    assets::Rules,
    settings::{AssetSettings, HtmlHandling, NotFoundHandling},
};

/// What `encodeURIComponent` escapes, except the slash.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'!')
    .remove(b'~')
    .remove(b'*')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')');
/// A page for missing files is looked for in so many folders.
const DEPTH_MAX: usize = 32;

pub struct Site {
    pub package: Package,
    pub settings: AssetSettings,
    pub rules: Rules,
}

pub enum Found {
    /// A file, with its decoded path.
    File(StatusCode, String, File),
    /// The decoded path under which the file is served.
    Elsewhere(String),
}

impl Site {
    pub async fn open(bucket: &Bucket, id: BlockId) -> Result<Self, BucketError> {
        let (package, note) = bucket.unpack(id).await?;
        let settings = serde_json::from_str(&note)
            .map_err(|error| BucketError::Invalid(format!("the assets are of a later release: {error}")))?;
        Ok(Self { package, rules: Rules::new(&settings).map_err(BucketError::Invalid)?, settings })
    }

    pub async fn file(&self, path: &str) -> Result<Option<File>, BucketError> {
        self.package.get(path.strip_prefix('/').unwrap_or_default()).await
    }

    /// Applies `html_handling` to a decoded path.
    pub async fn page(&self, path: &str) -> Result<Option<Found>, BucketError> {
        for (name, address) in candidates(self.settings.html_handling, path) {
            let Some(file) = self.file(&name).await? else { continue };
            if address == path {
                return Ok(Some(Found::File(StatusCode::OK, name, file)));
            }
            if self.serves(&address, &file).await? {
                return Ok(Some(Found::Elsewhere(address)));
            }
        }
        Ok(None)
    }

    /// Applies `not_found_handling`.
    pub async fn stand_in(&self, path: &str) -> Result<Option<Found>, BucketError> {
        for (status, name) in self.stand_ins(path) {
            if let Some(file) = self.file(&name).await? {
                return Ok(Some(Found::File(status, name, file)));
            }
        }
        Ok(None)
    }

    /// Judges an encoded path without I/O.
    pub fn may_answer(&self, path: &str, takes_stand_in: bool) -> bool {
        let decoded = decode(path);
        let exists = |name: &str| name.strip_prefix('/').is_some_and(|key| self.package.may_have(key));
        self.rules.redirect(path).is_some()
            || candidates(self.settings.html_handling, &decoded).iter().any(|(name, _)| exists(name))
            || (takes_stand_in && self.stand_ins(&decoded).iter().any(|(_, name)| exists(name)))
    }

    /// The nearest first.
    fn stand_ins(&self, path: &str) -> Vec<(StatusCode, String)> {
        let (status, name, depth) = match self.settings.not_found_handling {
            NotFoundHandling::None => return Vec::new(),
            NotFoundHandling::SinglePageApplication => (StatusCode::OK, "index.html", 1),
            NotFoundHandling::Page => (StatusCode::NOT_FOUND, "404.html", DEPTH_MAX),
        };
        let slashes = Vec::from_iter(path.match_indices('/').take(depth));
        slashes.iter().rev().map(|(slash, _)| (status, [&path[..=*slash], name].concat())).collect()
    }

    /// Whether no other file has taken the address of a page.
    async fn serves(&self, path: &str, page: &File) -> Result<bool, BucketError> {
        for (name, address) in candidates(self.settings.html_handling, path) {
            if address == path
                && let Some(file) = self.file(&name).await?
            {
                return Ok(name != path && file.content == page.content);
            }
        }
        Ok(false)
    }
}

/// The files that a path may mean, the best first, each with the path under which it is served.
fn candidates(handling: HtmlHandling, path: &str) -> Vec<(String, String)> {
    let (forces, drops) =
        (handling == HtmlHandling::ForceTrailingSlash, handling == HtmlHandling::DropTrailingSlash);
    let address =
        |bare: &str, has_slash: bool| [bare, if has_slash || bare.is_empty() { "/" } else { "" }].concat();
    let exact = || (path.to_owned(), path.to_owned());
    let flat = |bare| (format!("{bare}.html"), address(bare, forces));
    let nested = |bare| (format!("{bare}/index.html"), address(bare, !drops));
    let ending = ["/index", "/index.html", "/", ".html"]
        .into_iter()
        .find_map(|ending| Some((ending, path.strip_suffix(ending)?)));
    let mut all = match ending {
        _ if handling == HtmlHandling::None => return vec![exact()],
        Some(("/index", bare)) => vec![exact(), nested(bare), flat(bare)],
        Some(("/index.html" | "/", bare)) => vec![nested(bare), exact(), flat(bare)],
        Some((_, bare)) if forces => vec![flat(bare), exact(), nested(bare)],
        Some((_, bare)) => vec![flat(bare), nested(bare), exact()],
        None => vec![exact()],
    };
    all.extend([flat(path), nested(path)]);
    all
}

/// Decodes the segments that are UTF-8, and merges slashes.
pub fn decode(path: &str) -> String {
    let segments =
        path.split('/').map(|segment| percent_decode_str(segment).decode_utf8().unwrap_or(segment.into()));
    let (mut decoded, mut last) = (Vec::from_iter(segments).join("/"), ' ');
    decoded.retain(|next| std::mem::replace(&mut last, next) != '/' || next != '/');
    decoded
}

pub fn encode(path: &str) -> String {
    utf8_percent_encode(path, ESCAPED).to_string()
}
