//! The parts of the API that are compiled when a script first uses them, their tables, and the modules to import.

use rquickjs::{Ctx, Function, Module, Object, Result, Value, context::EvalOptions};

use crate::{arguments::Arguments, host::Pure, instance::API_FILE};

const PARTS: &[(&str, &str)] = &[
    ("buffer", include_str!("web/lazy/buffer.js")),
    ("crypto", concat!(include_str!("web/lazy/keys.js"), include_str!("web/lazy/subtle.js"))),
    ("dates", include_str!("web/lazy/dates.js")),
    ("intl", include_str!("web/lazy/intl.js")),
    ("json", include_str!("web/lazy/json.js")),
    ("modules", include_str!("web/lazy/modules.js")),
    ("pattern", include_str!("web/lazy/pattern.js")),
];
const MODULES: &[&str] = &["cloudflare:workers", "cloudflare:sockets", "node:buffer", "node:crypto"];

pub const FUNCTIONS: &[(&str, Pure)] = &[
    ("compile", compile),
    ("locale", |given| look_up(given, include_str!("../data/locales.txt"))),
    ("zone", |given| look_up(given, include_str!("../data/zones.txt"))),
];

/// Declares the modules that a script mentions. The engine then finds them by name, and needs no loader.
pub fn declare_modules<'js>(ctx: &Ctx<'js>, entry: &Function<'js>, script: &str) -> Result<()> {
    for name in MODULES.iter().filter(|name| script.contains(**name)) {
        let exports: Object = entry.call(("exportsOf", *name))?;
        let names = exports.keys().collect::<Result<Vec<String>>>()?.join(", ");
        let source = format!("export const {{ {names} }} = import.meta.all; export default import.meta.all;");
        Module::declare(ctx.clone(), *name, source)?.meta()?.set("all", exports)?;
    }
    Ok(())
}

fn compile<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let name = given.text(0)?;
    let (_, source) = PARTS.iter().find(|(known, _)| *known == name).ok_or(rquickjs::Error::Unknown)?;
    let mut options = EvalOptions::default();
    options.filename = Some(API_FILE.to_owned());
    given.ctx.eval_with_options(format!("(function (host, api) {{{source}}})"), options)
}

/// A row has names, a tab and a value. Returns the name as the table spells it, and the value.
fn look_up<'js>(given: &Arguments<'js>, table: &str) -> Result<Value<'js>> {
    let wanted = given.text(0)?;
    given.give(table.lines().filter_map(|row| row.split_once('\t')).find_map(|(names, value)| {
        names.split(' ').find(|name| name.eq_ignore_ascii_case(&wanted)).map(|name| vec![name, value])
    }))
}
