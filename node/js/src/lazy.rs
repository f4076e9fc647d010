//! The parts of the API that are compiled when a script first uses them, their tables, and the modules to import.

use std::collections::BTreeSet;

use rquickjs::{Ctx, Function, Module, Object, Result, Value, context::EvalOptions};

use crate::{arguments::Arguments, host::Pure, instance::API_FILE};

const PARTS: &[(&str, &str)] = &[
    ("channels", include_str!("web/lazy/channels.js")),
    ("crypto", concat!(include_str!("web/lazy/keys.js"), include_str!("web/lazy/subtle.js"))),
    ("dates", include_str!("web/lazy/dates.js")),
    ("intl", include_str!("web/lazy/intl.js")),
    ("json", include_str!("web/lazy/json.js")),
    ("modules", include_str!("web/lazy/modules.js")),
    ("pattern", include_str!("web/lazy/pattern.js")),
    ("node/async_hooks", include_str!("web/node/async_hooks.js")),
    ("node/buffer", include_str!("web/node/buffer.js")),
    (
        "node/crypto",
        concat!(
            include_str!("web/lazy/keys.js"),
            include_str!("web/node/keys.js"),
            include_str!("web/node/ciphers.js"),
            include_str!("web/node/crypto.js"),
        ),
    ),
    ("node/http", include_str!("web/node/http.js")),
    ("node/stream", include_str!("web/node/stream.js")),
    ("node/timers", include_str!("web/node/timers.js")),
    ("node/zlib", include_str!("web/node/zlib.js")),
];
/// More parts, and the exports of each module. `build.js` writes both.
static PACKAGES: &str = include_str!("../dist/packages.txt");
static MODULES: &str = include_str!("../dist/modules.txt");

pub const FUNCTIONS: &[(&str, Pure)] = &[
    ("outline", |given| look_up(given, MODULES)),
    ("locale", |given| look_up(given, include_str!("../data/locales.txt"))),
    ("zone", |given| look_up(given, include_str!("../data/zones.txt"))),
];

/// Declares the modules whose names a script has in quotes. The engine then finds them, and needs no loader.
pub fn declare_modules<'js>(ctx: &Ctx<'js>, entry: &Function<'js>, script: &str) -> Result<()> {
    let known: BTreeSet<_> = rows(MODULES).map(|(name, _)| name).collect();
    let quoted = ['"', '\'', '`'].into_iter().flat_map(|quote| script.split(quote));
    let named: BTreeSet<_> = quoted.filter(|text| known.contains(text)).collect();
    for (name, outline) in rows(MODULES).filter(|(name, _)| named.contains(name)) {
        // It must see every `await`, also those before a dynamic import.
        if name.ends_with("async_hooks") {
            entry.call::<_, ()>(("exportsOf", name))?;
        }
        let outline: Object = ctx.json_parse(outline)?.get()?;
        let names = outline.keys().collect::<Result<Vec<String>>>()?.join(", ");
        let source = format!(
            "const $ = import.meta.entry('exportsOf', '{name}'); export const {{ {names} }} = $; export default $;"
        );
        Module::declare(ctx.clone(), name, source)?.meta()?.set("entry", entry.clone())?;
    }
    Ok(())
}

/// Takes the name of a part and its two arguments. Returns its exports, or nothing if there is no such part.
pub fn load<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let name = given.text(0)?;
    let Some((_, source)) = PARTS.iter().copied().chain(rows(PACKAGES)).find(|(known, _)| *known == name)
    else {
        return given.give(());
    };
    let mut options = EvalOptions::default();
    options.filename = Some(API_FILE.to_owned());
    let part: Function =
        given.ctx.eval_with_options(format!("(function (host, api) {{{source}}})"), options)?;
    part.call((given.get::<Value>(1)?, given.get::<Value>(2)?))
}

/// Returns the name as the table spells it, and the value.
fn look_up<'js>(given: &Arguments<'js>, table: &str) -> Result<Value<'js>> {
    let wanted = given.text(0)?;
    given.give(
        rows(table)
            .find(|(name, _)| name.eq_ignore_ascii_case(&wanted))
            .map(|(name, value)| vec![name, value]),
    )
}

/// A line has names, a tab and their value.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = table.lines().filter_map(|line| line.split_once('\t'));
    lines.flat_map(|(names, value)| names.split(' ').map(move |name| (name, value)))
}
