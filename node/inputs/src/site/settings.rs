//! What a project says about its assets. It is stored as JSON in the note of their package.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::assets::Rules;

/// How assets are served. The first three are as in a Wrangler file.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct AssetSettings {
    #[doc(hidden)]
    pub html_handling: HtmlHandling,
    #[doc(hidden)]
    pub not_found_handling: NotFoundHandling,
    #[doc(hidden)]
    pub run_worker_first: Option<WorkerFirst>,
    /// A browser that navigates to a missing page gets `not_found_handling`, and not the script.
    pub navigation_prefers_assets: bool,
    /// The text of `_headers`.
    pub headers: String,
    /// The text of `_redirects`.
    pub redirects: String,
    /// The text of `.assetsignore`. These files are not served from other versions either.
    pub ignore: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HtmlHandling {
    #[default]
    AutoTrailingSlash,
    ForceTrailingSlash,
    DropTrailingSlash,
    None,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NotFoundHandling {
    #[default]
    None,
    #[serde(rename = "404-page")]
    Page,
    SinglePageApplication,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "`run_worker_first` is true, false or a list of patterns")]
pub enum WorkerFirst {
    Always(bool),
    Paths(Vec<String>),
}

impl AssetSettings {
    /// Returns a warning for each rule that is skipped, as it is at Cloudflare.
    pub fn check(&self) -> Result<Vec<String>, String> {
        Rules::new(self).map(|rules| rules.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_first_format_are_read_and_written() {
        let first = concat!(
            r#"{"html_handling":"drop-trailing-slash","not_found_handling":"404-page","run_worker_first":["/api/*"],"#,
            r#""navigation_prefers_assets":true,"headers":"/*\n A: b","redirects":"/a /b","ignore":"*.map"}"#
        );
        let settings: AssetSettings = serde_json::from_str(first).unwrap();
        assert_eq!(settings.check(), Ok(Vec::new()));
        assert_eq!(serde_json::to_string(&settings).unwrap(), first);
    }
}
