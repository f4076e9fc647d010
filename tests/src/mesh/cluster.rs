//! A cluster key and the tickets it signs, made by the commands that operators use.

use std::path::{Path, PathBuf};

use starling_testbed::cluster::{Admission, create_cluster_key};
use tempfile::TempDir;

use crate::{binary, starling};

/// A cluster that admits only nodes with its tickets.
pub struct Cluster {
    dir: TempDir,
}

impl Cluster {
    /// `starling cluster init`.
    pub async fn init() -> Self {
        let dir = tempfile::Builder::new().prefix("starling-cluster-").tempdir();
        let dir = dir.expect("a temporary directory can be made");
        create_cluster_key(&binary(), dir.path()).expect("the cluster key can be created");
        Self { dir }
    }

    /// The file of the public key.
    pub fn public_key(&self) -> PathBuf {
        self.dir.path().join("cluster.pub")
    }

    /// `starling cluster admit` for the node with this data directory, whose key is made if need be; the ticket
    /// is written to `out`.
    pub async fn admit(&self, admission: Admission<'_>, data: &Path, out: &Path) {
        admission.issue(&binary(), self.dir.path(), data, out).expect("the ticket can be issued");
    }

    /// The same for a pure cache.
    pub async fn admit_cache(&self, admission: Admission<'_>, data: &Path, out: &Path) {
        let Admission { name, region, pop, expires } = admission;
        let [key, data, out] =
            [&*self.dir.path().join("cluster.key"), data, out].map(|path| path.display().to_string());
        let node = ["cluster", "admit", "--no-shield", "--name", name, "--region", region, "--pop", pop];
        let output = starling(
            &[&node[..], &["--expires", expires, "--key", &key, "--data", &data, "--out", &out]].concat(),
        )
        .await;
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}
