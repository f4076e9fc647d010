//! Records that name others, as the table of kinds declares them.

use starling_base::records::{CommitError, Records};
use starling_proto::{
    purge::{
        Catalog,
        kinds::{self, KEPT, Reference, SERVICE},
    },
    ticket::is_name,
};

/// The kind and the key of all that a service or record names.
pub fn of(kind: &str, key: &str, value: &str) -> Vec<(&'static str, String)> {
    let name = |reference: &Reference| match reference.field {
        None => key.split('/').next().map(str::to_owned),
        Some(field) => {
            let table = toml::Value::Table(value.parse().ok()?);
            let name = field.split('.').try_fold(&table, |table, key| table.get(key))?.as_str()?;
            // Other texts are paths on a node's disk.
            is_name(name).then(|| name.to_owned())
        }
    };
    kinds::of(kind).refers.iter().filter_map(|reference| Some((reference.kind, name(reference)?))).collect()
}

/// Copies a record that is about to be deleted, since a service beyond a partition may have come to name it. The oldest
/// copies that no service names make room.
pub async fn keep(records: &Records, kind: &str, key: &str) -> Result<(), CommitError> {
    let catalog = records.catalog();
    let name = format!("{kind}/{key}");
    let Some(value) = catalog.value(kind, key) else { return Ok(()) };
    let mut copies: Vec<_> = catalog.records(KEPT.name).filter(|copy| copy.value.is_some()).collect();
    copies.sort_by_key(|copy| std::cmp::Reverse(copy.at));
    loop {
        match records.set(KEPT.name, &name, Some(value.to_owned()), None).await {
            Err(CommitError::Refused(_)) => {}
            outcome => return outcome.map(drop),
        }
        // A full catalog must still take deletions.
        let Some(oldest) = copies.pop() else { return Ok(()) };
        if !is_needed(&catalog, kinds::split(&oldest.key)) {
            records.set(KEPT.name, &oldest.key, None, None).await?;
        }
    }
}

/// Whether a record is deleted, and a service names it.
fn is_needed(catalog: &Catalog, (kind, key): (&str, &str)) -> bool {
    let definitions = catalog.services().filter_map(|service| service.definition.as_deref());
    let mut named = definitions.filter(|text| text.contains(key)).flat_map(|text| of(SERVICE.name, "", text));
    catalog.value(kind, key).is_none() && named.any(|named| named.0 == kind && named.1 == key)
}
