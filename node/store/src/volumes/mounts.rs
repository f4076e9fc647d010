//! Whether two directories lie on one file system.
//!
//! Their device numbers do not settle that, because each subvolume of btrfs has its own. The table of mounts has the number
//! of the whole file system (proc_pid_mountinfo(5)).

use std::{
    fs::{self, File},
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::Path,
};

use crate::VolumeSettings;

impl VolumeSettings {
    /// Whether the volume needs a disk of its own, but lies on the file system of `/` or of the `data` directory; blocks.
    #[doc(hidden)]
    pub fn lacks_own_disk(&self, data: &Path) -> bool {
        let shares_with = |other: &Path| share_file_system(&self.path, other);
        self.own_disk && (shares_with(Path::new("/")) || shares_with(data))
    }
}

/// Compares the file systems of two directories; blocks. Without `/proc`, only their device numbers count.
pub(super) fn share_file_system(one: &Path, other: &Path) -> bool {
    let device = |dir: &Path| dir.metadata().ok().map(|metadata| metadata.dev());
    device(one).is_some_and(|found| device(other) == Some(found))
        || file_system_of(one).is_some_and(|found| file_system_of(other) == Some(found))
}

fn file_system_of(dir: &Path) -> Option<String> {
    // With the dot, a path that is no directory fails to open. A named pipe would block.
    let opened = File::open(dir.join(".")).ok()?;
    let fdinfo = fs::read_to_string(format!("/proc/self/fdinfo/{}", opened.as_raw_fd())).ok()?;
    let mountinfo = fs::read("/proc/self/mountinfo").ok()?;
    device_of_mount(&fdinfo, &String::from_utf8_lossy(&mountinfo))
}

/// The `major:minor` of the mount that an open file belongs to.
fn device_of_mount(fdinfo: &str, mountinfo: &str) -> Option<String> {
    let id = fdinfo.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    let mount = mountinfo.lines().find(|line| line.split(' ').next() == Some(id))?;
    mount.split(' ').nth(2).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subvolumes_of_one_disk_are_one_file_system() {
        let mountinfo = "290 29 0:45 / /srv/disk rw - btrfs /dev/sdb rw,subvolid=5,subvol=/\n\
            29 1 0:26 /@ / rw shared:1 - btrfs /dev/sda2 rw,subvolid=256,subvol=/@\n\
            31 29 0:26 /@srv /srv rw shared:2 - btrfs /dev/sda2 rw,subvolid=257,subvol=/@srv\n";
        for (id, device) in [(29, Some("0:26")), (31, Some("0:26")), (290, Some("0:45")), (2, None)] {
            let fdinfo = format!("pos:\t0\nflags:\t0100000\nmnt_id:\t{id}\nino:\t256\n");
            assert_eq!(device_of_mount(&fdinfo, mountinfo).as_deref(), device, "{id}");
        }
        assert!(file_system_of(Path::new("/proc")).is_some());
        assert!(!share_file_system(Path::new("/"), Path::new("/proc")));
    }
}
