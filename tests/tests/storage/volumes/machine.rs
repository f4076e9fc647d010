//! A mount namespace with the disks `a`, `b` and `c`, which are ext4 on loop devices in memory.

use std::{path::PathBuf, process::Stdio};

use starling_tests::{Node, NodeBuilder, require};
use tempfile::TempDir;
use tokio::{
    io::AsyncReadExt,
    process::{Child, Command},
};

/// It ends with its input, also if the test is killed, and leaves no disk frozen.
const HOLDER: &str = "mount -t tmpfs none \"$0\" && cd \"$0\" && echo || exit
    read _; mountpoint -q b && fsfreeze --unfreeze b 2>/dev/null";

pub const FREEZE: &str = "mountpoint -q b; fsfreeze --freeze b";
pub const THAW: &str = "mountpoint -q b; fsfreeze --unfreeze b";
/// `EXT4_IOC_SHUTDOWN` without a flush: reads and writes fail, and what was not synced is lost.
pub const FAIL: &str = "mountpoint -q b; python3 -c 'import fcntl, os, struct
fcntl.ioctl(os.open(\"b\", os.O_RDONLY), 0x8004587d, struct.pack(\"I\", 2))'";
pub const MOUNT: &str = "mount -o loop b.img b";

pub struct Machine {
    holder: Child,
    dir: TempDir,
}

impl Machine {
    pub async fn start() -> Self {
        require("loop_devices");
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", HOLDER]).arg(dir.path()).process_group(0);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        holder.stdout.as_mut().unwrap().read_u8().await.expect("the namespace is made");
        let machine = Self { holder, dir };
        machine
            .run("for d in a b c; do mkdir $d; mkfs.ext4 -q -m0 $d.img 160M; mount -o loop $d.img $d; done")
            .await;
        machine
    }

    pub fn path(&self, disk: &str) -> PathBuf {
        self.dir.path().join(disk)
    }

    pub fn node(&self) -> NodeBuilder {
        Node::builder().under(&["nsenter", &self.namespace()])
    }

    pub async fn run(&self, script: &str) -> String {
        self.try_run(script).await.unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    /// Runs a script beside the disks, up to its first error.
    pub async fn try_run(&self, script: &str) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command.args([&self.namespace(), "sh", "-ec", &format!("cd \"$0\"; {script}")]).arg(self.dir.path());
        let output = command.output().await.unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn namespace(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.holder.id().expect("it runs"))
    }
}
