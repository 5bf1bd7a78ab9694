//! A node in a container whose only writable path is its volume.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Scratch};

/// No home, no temporary directory, and a working directory that belongs to the system.
const CONFINED: &str = "cd / && unset HOME && export TMPDIR=/nonexistent";
/// Writes, each followed by a check of the node's open files; enough for several snapshots.
const WRITES: usize = 30;

#[tokio::test]
async fn a_node_writes_only_to_its_data_directory() -> Result<()> {
    let scratch = Scratch::new()?;
    let binary = Binary::locate()?.prepared(scratch.path(), CONFINED)?;
    let args = ["--raft-snapshot-entries", "5", "--raft-keep-entries", "2"].map(str::to_owned).to_vec();
    let cluster = Cluster::start_binary(&binary, 1, &NodeOptions { args, env: vec![] }).await?;
    let result = check_open_files(&cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn check_open_files(cluster: &Cluster) -> Result<()> {
    let node = &cluster.nodes()[0];
    let process = node.process_id().context("the node runs")?;
    let data = node.data_dir().canonicalize()?;
    let log = node.log().canonicalize()?;
    let mut inside = 0;
    for number in 0..WRITES {
        let url = format!("{}/v1/namespaces/default/config/written/{number}", node.api_url());
        let written = send(cluster.http().put(url).header("Content-Type", "text/plain").body("x")).await?;
        ensure!(written.status.is_success(), "{}", written.text());
        for file in open_for_writing(process)? {
            ensure!(
                file.starts_with(&data) || file == log,
                "{} is not in the data directory",
                file.display()
            );
            inside += usize::from(file != log);
        }
    }
    ensure!(inside > 0, "nothing was seen of what the node writes");
    Ok(())
}

/// The files that a process has open for writing at this moment.
fn open_for_writing(process: u32) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(format!("/proc/{process}/fd"))? {
        let entry = entry?;
        let info = format!("/proc/{process}/fdinfo/{}", entry.file_name().to_string_lossy());
        // The descriptor may already be closed.
        let (Ok(path), Ok(info)) = (entry.path().read_link(), std::fs::read_to_string(info)) else {
            continue;
        };
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).context("a file has flags")?;
        // The lowest two bits are 0 for a read-only descriptor (open(2)). Sockets and other non-files have no absolute
        // path.
        let is_written = u32::from_str_radix(flags.trim(), 8)? & 3 != 0;
        if is_written && path.is_absolute() && !path.starts_with("/dev") {
            files.push(path);
        }
    }
    Ok(files)
}
