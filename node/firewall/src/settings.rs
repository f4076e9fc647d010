//! The keys of `[services.waf]`.

use std::{path::Path, sync::Arc, time::Duration};

use starling_api::waf::exclusion;
use starling_proto::settings::{Section, formats};

use crate::{Exclusion, Set, policy};

starling_proto::settings! {
    /// The [web application firewall](waf.md) inspects the requests that go to the origin.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Settings {
        /// This is the name of a rule set that you installed with `starling waf rules set`. A value with a
        /// `/` is a directory of rules, which is read at each start and reload.
        rules: String = text().required(),
        /// `"detect"` records the requests that reach the threshold, and `"block"` also refuses them.
        mode: Mode = choice(&[("detect", Mode::Detect), ("block", Mode::Block)]).default("detect"),
        /// A higher paranoia level runs more rules, which raise more false alarms.
        paranoia: u8 = number(1..=4).default(1),
        /// A request is an attack from this anomaly score on. A critical match adds 5.
        threshold: u32 = number(1..=10_000).default(5),
        /// This much of a body is inspected.
        body_bytes_max: usize = bytes(1..=8 << 20).default("128KiB"),
        /// The node waits this long for the part of the body that it inspects.
        body_timeout as "body_timeout_ms": Duration = duration().default("10s"),
        /// This many parameters of the query are inspected, and as many of the body. Each value in JSON is one.
        parameters_max: usize = number(1..=100_000).default(1_000),
        /// If a request [exceeds](waf.md#limits) `body_bytes_max`, `body_timeout` or `parameters_max`, the
        /// firewall inspects only its start (`"start"`) or refuses it (`"refuse"`).
        refuses_oversize as "oversize": bool = choice(&[("start", false), ("refuse", true)]).default("start"),
        /// An inspection may take this long, with its wait for a core.
        timeout as "timeout_ms": Duration = duration().default("2s"),
        /// A request that cannot be inspected in time gets 503 if this is `"closed"`, and goes to the origin if it is `"open"`.
        fails_closed as "fail": bool = choice(&[("closed", true), ("open", false)]).default("closed"),
        /// These methods are [allowed](waf.md#methods-content-types-and-extensions) in addition to those that
        /// the rule set allows. `"*"` allows all, here and in the other `allow_` keys.
        allow_methods: Vec<String> = text().rule("a method is one word, such as `PUT`", is_word).list_or(&policy::METHODS).since(3),
        /// These content types are allowed in addition to those that the rule set allows. Their bodies are
        /// not parsed.
        allow_content_types: Vec<String> = text().rule("a content type has no parameters, as in `text/plain`", is_media_type).list().since(3),
        /// Paths may end in these extensions, although the rule set restricts them.
        allow_extensions: Vec<String> = text().rule("an extension is one word without its dot, such as `ini`", is_word).list().since(3),
        /// Requests may have these headers, although the rule set restricts them.
        allow_headers: Vec<String> = text().rule("a header's name is one word, such as `content-range`", is_word).list_or(&policy::HEADERS).since(3),
        /// An [exclusion](waf.md#exclusions) turns firewall rules off for some requests, or for one part of
        /// them.
        exclusions: Vec<Exclusion> = tables_of(ExclusionKeys::build),
        /// The set in the directory, which the reader of the configuration fills in.
        set: Option<Arc<Set>> = internal(|| None),
    }
    then Self::check;

    /// The written form of an [`Exclusion`].
    #[derive(Debug)]
    struct ExclusionKeys {
        /// The rules with these ids are excluded.
        rules: Vec<u32> = number(1..).list(),
        /// The rules with these tags, such as `"attack-sqli"`, are excluded.
        tags: Vec<String> = text().list(),
        /// The request has this path, as it goes to the origin. A final `*` makes it a prefix.
        path: Option<String> = text().optional().shown("all"),
        /// The request has this method.
        method: Option<String> = text().optional().shown("all").since(Exclusion::CONDITIONS_LEVEL),
        /// The request's body has this type, such as `"text/calendar"`.
        content_type: Option<String> = text().optional().shown("all").since(Exclusion::CONDITIONS_LEVEL),
        /// The rules skip only this parameter of the query or the body. `*` is a wildcard.
        parameter: Option<String> = text().optional(),
        /// The rules skip only this cookie.
        cookie: Option<String> = text().optional(),
        /// The rules skip only this field.
        header: Option<String> = text().optional(),
    }
}

/// A rule can only lower the mode of its service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    Off,
    Detect,
    #[default]
    Block,
}

impl Mode {
    pub fn as_str(self) -> &'static str {
        ["off", "detect", "block"][self as usize]
    }
}

impl Settings {
    pub fn directory(&self) -> Option<&Path> {
        self.rules.contains('/').then(|| Path::new(&self.rules))
    }

    fn check(&mut self, section: &Section<'_>) {
        if self.directory().is_some() {
            let message =
                "a service of the whole mesh names no files: name a set of `starling waf rules set`";
            section.ensure(section.allows_files(), "rules", message);
        } else if section.is_set("rules") {
            let message = "this is neither the name of a set nor a directory, which has a `/`";
            section.ensure(formats::is_name(&self.rules), "rules", message);
        }
    }
}

fn is_word(text: &impl AsRef<str>) -> bool {
    text.as_ref() == "*" || exclusion::is_word(text.as_ref())
}

fn is_media_type(text: &impl AsRef<str>) -> bool {
    let text = text.as_ref();
    text == "*" || (text.contains('/') && !text.contains([';', ' ', '*']))
}

impl ExclusionKeys {
    fn build(self, section: &Section<'_>) -> Option<Exclusion> {
        let Self { rules, tags, path, method, content_type, parameter, cookie, header } = self;
        let exclusion = Exclusion { rules, tags, path, method, content_type, parameter, cookie, header };
        exclusion.check().map_err(|(key, why)| section.problem(key, why)).ok().map(|()| exclusion)
    }
}
