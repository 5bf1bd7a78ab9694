//! Of two standbys that took over without knowing of each other, the one with the higher first revision stays. A restore or a
//! recovery raises that, so fencing tokens keep rising.

use anyhow::Result;
use holdfast_tests::harness::{Cluster, Scratch, Shell};

use super::switchover::{following, switchover, wait_ended};
use super::{wait_caught_up, wait_cause};
use crate::recovery::{client, cluster_id, put, run};

/// Two forced successors of a primary that is gone. Both are stopped.
struct Rivals {
    /// The earlier one first.
    successors: [Cluster; 2],
    ids: Vec<String>,
    /// A backup of the primary.
    backup: String,
    _primary: Cluster,
    _scratch: Scratch,
}

impl Rivals {
    async fn new() -> Result<Self> {
        let mut primary = Cluster::start(1).await?;
        let endpoints = primary.endpoints();
        let mut successors = [following(&endpoints, &[]).await?, following(&endpoints, &[]).await?];
        let scratch = Scratch::new()?;
        let backup = scratch.path().join("backup").display().to_string();
        run(&Shell::at(&endpoints)?, &["backup", &backup]).await?;
        for standby in &successors {
            wait_caught_up(&client(standby)?).await?;
        }
        primary.node_mut(0).kill()?;
        for standby in &mut successors {
            standby.node_mut(0).kill()?;
        }

        let mut ids = Vec::new();
        for standby in &mut successors {
            standby.node_mut(0).start()?;
            wait_cause(&client(standby)?, "unreachable").await?;
            run(&Shell::without_endpoint()?, &switchover(&standby.endpoints(), &["--force"])).await?;
            ids.push(cluster_id(&client(standby)?).await?);
            standby.node_mut(0).kill()?;
            standby.node_mut(0).set_args(Vec::new());
        }
        Ok(Self { successors, ids, backup, _primary: primary, _scratch: scratch })
    }

    fn data_dir(&self, index: usize) -> String {
        self.successors[index].nodes()[0].data_dir().display().to_string()
    }

    /// Starts the restored one first, because it would refuse to start beside the other.
    async fn check_stays(mut self, restored: usize) -> Result<()> {
        self.successors[restored].node_mut(0).start()?;
        put(&client(&self.successors[restored])?, "key", "restored").await?;
        self.successors[1 - restored].node_mut(0).start()?;
        wait_ended(&self.successors[1 - restored], 0).await?;
        put(&client(&self.successors[restored])?, "key", "stays").await?;
        Ok(())
    }
}

#[tokio::test]
async fn the_one_that_was_rolled_back_stays() -> Result<()> {
    for index in 0..2 {
        let rivals = Rivals::new().await?;
        let dir = rivals.data_dir(index);
        let restore = ["restore", &rivals.backup, "--data-dir", &dir, "--force", "--quiet-period=auto"];
        run(&Shell::without_endpoint()?, &restore).await?;
        rivals.check_stays(index).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_one_that_was_recovered_stays() -> Result<()> {
    for index in 0..2 {
        let rivals = Rivals::new().await?;
        let recover = ["recover", "--data-dir", &rivals.data_dir(index), "--cluster-id", &rivals.ids[index]];
        run(&Shell::without_endpoint()?, &recover).await?;
        rivals.check_stays(index).await?;
    }
    Ok(())
}
