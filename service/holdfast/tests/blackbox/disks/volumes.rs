//! The kinds of volumes on which the tests of full disks run.

use anyhow::Result;
use holdfast_tests::harness::FileSystem::{Ext4, Xfs};
use holdfast_tests::harness::{Binary, Cluster, FileSystem, NodeOptions, soak};

use crate::encryption::KeyFile;

#[derive(Debug, Clone, Copy)]
pub(super) struct Volume {
    pub(super) file_system: FileSystem,
    pub(super) is_encrypted: bool,
}

impl Volume {
    const ALL: [Self; 4] = [
        Self { file_system: Xfs, is_encrypted: false },
        Self { file_system: Ext4, is_encrypted: true },
        Self { file_system: Xfs, is_encrypted: true },
        Self { file_system: Ext4, is_encrypted: false },
    ];

    /// Returns both file systems, and in the soak each of them with and without a key.
    pub(super) fn each() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().take(soak::amount(2, 4))
    }

    /// Returns all kinds in turn, for a test that has many cases.
    pub(super) fn in_turn() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().cycle()
    }

    /// Runs a scenario on a new cluster whose nodes have such volumes.
    pub(super) async fn run<T>(
        self,
        nodes: usize,
        bytes: u64,
        options: &NodeOptions,
        scenario: impl AsyncFnOnce(&mut Cluster) -> Result<T>,
    ) -> Result<T> {
        let keys = KeyFile::with(&[1])?;
        let mut options = options.clone();
        options.args.extend(self.is_encrypted.then(|| keys.flag()));
        let disk = self.file_system.of(bytes);
        let mut cluster = Cluster::start_on_disks(&Binary::locate()?, nodes, &options, disk).await?;
        let result = Box::pin(scenario(&mut cluster)).await;
        result.map_err(|error| cluster.explain(error.context(format!("{self:?}"))))
    }
}

/// Returns the options with these arguments.
pub(super) fn with_args(args: &str) -> NodeOptions {
    NodeOptions { args: args.split(' ').map(str::to_owned).collect(), env: Vec::new() }
}
