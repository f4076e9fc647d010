//! The places in a text where the keys of a service may stand: at the top, below `services.`, or in one of `[[services]]`.

use starling_inputs::definition::name_of;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::schema::SCHEMA;

pub(super) const ELSEWHERE: &str =
    "it is no part of a service: it belongs in a node's file, or among the mesh's `starling settings`";

/// A byte offset and a message.
pub(super) type Mistake = (usize, String);

/// Whether the text begins with the keys of a service.
pub(super) fn is_service(root: &DeTable<'_>) -> bool {
    let is_own = |name: &str| {
        SCHEMA.key("services", name).is_some()
            && ["", "node"].iter().all(|table| SCHEMA.key(table, name).is_none())
    };
    let is_file =
        root.contains_key("node") || root.get("services").is_some_and(|all| all.get_ref().is_array());
    root.contains_key("hosts") || (!is_file && root.keys().any(|key| is_own(key.get_ref())))
}

/// Turns a text that [`is_service`] into a node's file with that one service.
pub(super) fn as_file<'t>(mut root: DeTable<'t>, name: &str) -> Result<DeTable<'t>, Mistake> {
    let mut file = take_sections(&mut root);
    let (mut service, _) = as_service(root, name)?;
    service.entry(unplaced("name".into())).or_insert(unplaced(DeValue::String(name.to_owned().into())));
    file.insert(unplaced("services".into()), unplaced(DeValue::Table(service)));
    Ok(file)
}

/// Brings all keys of one service to the top. Of a node's file, it also returns a warning for each part that has lost its meaning.
pub(super) fn as_service<'t>(
    mut root: DeTable<'t>,
    name: &str,
) -> Result<(DeTable<'t>, Vec<String>), Mistake> {
    let Some((key, services)) = root.remove_entry("services") else { return Ok((root, Vec::new())) };
    let (at, mut warnings) = (key.span().start, Vec::new());
    let service = match services.into_inner() {
        DeValue::Array(_) if root.contains_key("hosts") => {
            let message = "[[services]] begins a second service: leave out this line, and the `name`, `hosts` and `origins` below it";
            return Err((at, message.to_owned()));
        }
        DeValue::Array(all) => {
            let left_out = take_sections(&mut root);
            warnings.extend(left_out.keys().map(|key| format!("`{key}` is left out, because {ELSEWHERE}")));
            warnings.extend(root.contains_key("rules").then(|| {
                "[[rules]] apply to this service only; `starling rules set` sets those for all".to_owned()
            }));
            let names: Vec<_> = all.iter().filter_map(name_of).collect();
            let absent = format!("none of the [[services]] is called {name:?}; the text has {names:?}");
            let is_only = all.len() == 1;
            let mut named = all.into_iter().filter(|one| is_only || name_of(one) == Some(name));
            let service = named.next().ok_or((at, absent))?;
            if let Some(second) = named.next() {
                return Err((second.span().start, format!("another service is called {name:?} already")));
            }
            service.into_inner()
        }
        other => other,
    };
    let DeValue::Table(service) = service else { return Err((at, "write [[services]]".to_owned())) };
    merge(&mut root, service)?;
    Ok((root, warnings))
}

/// Removes the sections that only a node's file has. `prefetch` is a table there, and a switch in a service.
fn take_sections<'t>(root: &mut DeTable<'t>) -> DeTable<'t> {
    let sections;
    (sections, *root) = std::mem::take(root).into_iter().partition(|(key, value)| {
        let name: &str = key.get_ref();
        let is_of_service =
            SCHEMA.key("services", name).is_some() && (name == "rules" || !value.get_ref().is_table());
        name != "services" && SCHEMA.key("", name).is_some() && !is_of_service
    });
    sections
}

/// Tables of one array keep the order that they have in the text.
fn merge<'t>(into: &mut DeTable<'t>, from: DeTable<'t>) -> Result<(), Mistake> {
    for (key, value) in from {
        let Some(present) = into.get_mut(&key) else {
            into.insert(key, value);
            continue;
        };
        match (present.get_mut(), value.into_inner()) {
            (DeValue::Table(present), DeValue::Table(more)) => merge(present, more)?,
            (DeValue::Array(present), DeValue::Array(more))
                if more.iter().all(|item| item.get_ref().is_table()) =>
            {
                more.into_iter().for_each(|item| present.push(item));
                present.sort_by_key(|item| item.span().start);
            }
            _ => {
                return Err((key.span().start, format!("`{key}` is set twice, with and without `services`")));
            }
        }
    }
    Ok(())
}

fn unplaced<T>(value: T) -> Spanned<T> {
    Spanned::new(0..0, value)
}
