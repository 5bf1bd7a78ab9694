//! The disk space of encrypted data.

use std::io::Write as _;

use anyhow::{Result, ensure};
use holdfast_etcd_wire::Empty;
use holdfast_tests::harness::{Access, Cluster, GrpcClient, NodeOptions, soak};
use serde_json::{Map, json};

use super::{KeyFile, client, put, random_text, wait_complete};

const VERSIONS: usize = 50;

/// Returns a document of about 4 KiB. Its versions differ in one number.
fn document(number: usize, version: usize) -> String {
    let service = |index: usize| {
        let host = format!("service-{}.internal.example.com", (number * 31 + index * 17) % 1_000);
        (
            format!("service_{index}"),
            json!({ "host": host, "port": 8_000 + index, "enabled": !index.is_multiple_of(3), "timeout_ms": 250 * index }),
        )
    };
    json!({ "version": version, "services": Map::from_iter((0..42).map(service)) }).to_string()
}

/// Returns the size of the state's table files after a full compaction.
async fn state_bytes(options: NodeOptions, values: &[(String, String)]) -> Result<u64> {
    let is_encrypted = !options.args.is_empty();
    let cluster = Cluster::start_with(1, &options.with_etcd()).await?;
    cluster.wait_etcd().await?;
    let client = client(&cluster)?;
    client.raise_cluster_level(5).await?;
    if is_encrypted {
        wait_complete(&cluster, 1).await?;
    }
    for values in values.chunks(50) {
        futures_util::future::try_join_all(values.iter().map(|(key, value)| put(&client, key, value)))
            .await?;
    }
    let etcd = GrpcClient::new(Access::default().to(cluster.nodes()[0].etcd_address()))?;
    etcd.call::<_, Empty>("/etcdserverpb.Maintenance/Defragment", Empty {}).await?;

    let mut bytes = 0;
    for state in std::fs::read_dir(cluster.nodes()[0].data_dir().join("state"))? {
        for file in std::fs::read_dir(state?.path())?.flatten() {
            bytes += if file.path().extension().is_some_and(|end| end == "sst") {
                file.metadata()?.len()
            } else {
                0
            };
        }
    }
    Ok(bytes)
}

async fn ratio(what: &str, values: &[(String, String)]) -> Result<f64> {
    let plain = state_bytes(NodeOptions::default(), values).await?;
    let file = KeyFile::with(&[1])?;
    let encrypted = state_bytes(file.options(), values).await?;
    writeln!(std::io::stderr(), "{what}: {plain} bytes without a key, {encrypted} with one")?;
    Ok(encrypted as f64 / plain as f64)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn large_documents_with_their_history_take_at_most_three_times_the_space() -> Result<()> {
    let documents = soak::amount(20, 300);
    let versions = (0..VERSIONS).flat_map(|version| (0..documents).map(move |number| (number, version)));
    let values = Vec::from_iter(
        versions.map(|(number, version)| (format!("app/{number}"), document(number, version))),
    );
    ensure!(values.iter().all(|(_, value)| (4_096..5_000).contains(&value.len())), "{}", values[0].1.len());
    let found = ratio("documents", &values).await?;
    ensure!(found <= 3.0, "{found}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn small_values_take_at_most_five_times_the_space() -> Result<()> {
    let value = |number: usize| {
        (
            format!("app/{number}"),
            format!(
                "postgres://app:{}@db-{number}.internal.example.com:5432/orders?sslmode=require",
                random_text(24)
            ),
        )
    };
    let found = ratio("small values", &Vec::from_iter((0..soak::amount(1_000, 100_000)).map(value))).await?;
    ensure!(found <= 5.0, "{found}");
    Ok(())
}
