//! Finds files that root can read and the node's user cannot.

use std::{ffi::CString, fs, os::unix::fs::MetadataExt, path::Path};

use nix::unistd::{Gid, Uid, User, getgrouplist};
use starling_api::doctor::Finding;

use crate::config::Config;

/// Checks `file` and the files that it names. The owner of the data directory counts as the node's user.
///
/// For any other user than root, loading the configuration has already shown what cannot be read.
pub fn unreadable_files(config: &Config, file: Option<&Path>) -> Vec<Finding> {
    let owner = fs::metadata(&config.node.data).ok().map(|data| Uid::from_raw(data.uid()));
    let owner = owner.filter(|owner| Uid::effective().is_root() && !owner.is_root());
    let Some(user) = owner.and_then(|owner| User::from_uid(owner).ok()?) else { return Vec::new() };
    let groups = CString::new(user.name.as_str()).ok().and_then(|name| getgrouplist(&name, user.gid).ok());
    let groups = groups.unwrap_or_else(|| vec![user.gid]);
    let finding = |file: &Path| {
        let file = fs::canonicalize(file).ok()?;
        let closed = file.ancestors().filter(|path| is_closed(path, user.uid, &groups)).last()?;
        let problem = format!("the node's user, {}, cannot read {}", user.name, file.display());
        let (mode, path) = (if closed.is_dir() { "g+x" } else { "640" }, closed.display());
        let remedy = format!("run `chgrp {} {path}` and `chmod {mode} {path}`", group_name(user.gid));
        Some(Finding::failure("configuration", problem, remedy))
    };
    config.outline.files().iter().map(AsRef::as_ref).chain(file).filter_map(finding).collect()
}

/// Whether the mode keeps a user from reading a file, or from entering a directory.
fn is_closed(path: &Path, user: Uid, groups: &[Gid]) -> bool {
    fs::metadata(path).is_ok_and(|metadata| {
        let shift = match () {
            () if metadata.uid() == user.as_raw() => 6,
            () if groups.contains(&Gid::from_raw(metadata.gid())) => 3,
            () => 0,
        };
        (metadata.mode() >> shift) & if metadata.is_dir() { 0o1 } else { 0o4 } == 0
    })
}

fn group_name(id: Gid) -> String {
    nix::unistd::Group::from_gid(id).ok().flatten().map_or_else(|| id.to_string(), |group| group.name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_open_to_another_user_only_through_its_group() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let metadata = file.as_file().metadata().unwrap();
        let (other, group) = (Uid::from_raw(metadata.uid() + 1), Gid::from_raw(metadata.gid()));
        assert!(is_closed(file.path(), other, &[group]));
        file.as_file().set_permissions(PermissionsExt::from_mode(0o640)).unwrap();
        assert!(!is_closed(file.path(), other, &[group]));
        assert!(is_closed(file.path(), other, &[]));
    }
}
