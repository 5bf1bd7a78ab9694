//! The storage tests of the Kubernetes API server, from its Go module. `tests/outside/go/kubernetes` calls them.

use std::io::Write as _;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use futures_util::stream::{self, StreamExt as _};
use holdfast_tests::harness::{Scratch, soak};
use tokio::process::Command;

use super::clients::output;
use super::differential::start_etcd;
use super::{follower, outside_program, start, start_with_bug};

/// The cases mostly wait.
const CONCURRENT_CASES: usize = 4;

/// Runs one case against a new store.
async fn run_case(name: &str, streams: bool, address: SocketAddr) -> Result<()> {
    let mut command = Command::new(outside_program("kubernetes").await?);
    command.env_clear().args([
        format!("-case={name}"),
        format!("-endpoint={address}"),
        format!("-range-stream={streams}"),
    ]);
    let output = command.kill_on_drop(true).output().await?;
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name}, with RangeStream {streams}: {text:.3000}");
    Ok(())
}

/// Runs every case with these values of the gate for `RangeStream`.
async fn run_all(server: &str, gates: &[bool], run: impl AsyncFn(&str, bool) -> Result<()>) -> Result<()> {
    let listed = output(Command::new(outside_program("kubernetes").await?), "").await?;
    let names: Vec<_> = listed.lines().filter_map(|line| line.strip_prefix("case ")).collect();
    let cases = gates.iter().flat_map(|streams| names.iter().map(|name| run(name, *streams)));
    let results: Vec<_> = stream::iter(cases).buffer_unordered(CONCURRENT_CASES).collect().await;
    let failures: Vec<_> =
        results.into_iter().filter_map(|result| Some(format!("{:#}", result.err()?))).collect();
    ensure!(failures.is_empty() && names.len() > 55, "{} cases; {}", names.len(), failures.join("\n"));
    Ok(writeln!(
        std::io::stdout(),
        "Kubernetes on {server}: {} cases passed with RangeStream {gates:?}",
        names.len()
    )?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn its_storage_tests_pass_through_a_follower() -> Result<()> {
    let on_follower = async |name: &str, streams| {
        let cluster = start(3).await?;
        run_case(name, streams, cluster.nodes()[follower(&cluster).await?].etcd_address()).await
    };
    run_all("Holdfast", soak::amount(&[true], &[true, false]), on_follower).await
}

#[tokio::test]
#[ignore = "it runs the peer: make soak"]
async fn etcd_passes_them() -> Result<()> {
    let on_etcd = async |name: &str, streams| {
        let scratch = Scratch::new()?;
        let (_etcd, address) = start_etcd(&scratch).await?;
        run_case(name, streams, address).await
    };
    run_all("etcd", &[true, false], on_etcd).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn they_catch_a_range_that_ignores_its_revision() -> Result<()> {
    let cluster = start_with_bug(1, "etcd-range-ignores-revision").await?;
    let result = run_case("List", true, cluster.nodes()[0].etcd_address()).await;
    ensure!(
        result.as_ref().is_err_and(|error| error.to_string().contains("--- FAIL: TestCase/")),
        "{result:?}"
    );
    Ok(())
}
