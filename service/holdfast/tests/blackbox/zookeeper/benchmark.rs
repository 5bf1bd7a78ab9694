//! The benchmark's comparison with ZooKeeper, at its smallest size. No figure is judged.

use anyhow::{Result, ensure};
use holdfast_tests::harness::Binary;
use tokio::process::Command;

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_comparison_measures_both_servers_and_prints_its_table() -> Result<()> {
    let mut benchmark = Command::new(Binary::built("holdfast-bench")?.path());
    benchmark.arg("--holdfast").arg(Binary::locate()?.path());
    benchmark.args(["--zookeeper", "--handoffs=10", "--seconds=0.1", "--warmup-seconds=0.1", "--repeats=1"]);
    let output = benchmark.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let table = String::from_utf8(output.stdout)?;
    ensure!(table.contains("| Load | Holdfast | ZooKeeper |"), "{table}");
    ensure!(table.contains("| The same after 10"), "{table}");
    Ok(())
}
