//! The tests of Curator's recipes, from its published jars. `tests/outside/java` has their project.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::{Binary, Scratch, in_checkout, soak};
use tokio::process::Command;

/// Runs the tests, and returns whether each has passed, by `Class.method`.
async fn run(args: &[&str]) -> Result<BTreeMap<String, bool>> {
    let scratch = Scratch::new()?;
    let mut maven = Command::new(in_checkout(".ci/tools/get-outside-java"));
    maven.arg("test").arg(format!("-Doutput={}", scratch.path().display())).args(args);
    let output = maven.env("HOLDFAST_BIN", Binary::locate()?.path()).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));

    let mut results = BTreeMap::new();
    for file in std::fs::read_dir(scratch.path().join("surefire-reports"))? {
        let path = file?.path();
        if path.extension().is_none_or(|extension| extension != "xml") {
            continue;
        }
        let report = std::fs::read_to_string(path)?;
        for case in report.split("<testcase ").skip(1).filter(|case| !case.contains("<skipped")) {
            let attribute = |name: &str| case.split_once(name)?.1.split('"').nth(1);
            let class = attribute("classname=").and_then(|class| class.rsplit('.').next());
            let name = format!("{}.{}", class.context("a class")?, attribute("name=").context("a name")?);
            let failure = ["<failure", "<error"].iter().find_map(|tag| case.find(tag));
            if let Some(start) = failure {
                writeln!(std::io::stdout(), "{name}: {:.600}", &case[start..])?;
            }
            results.insert(name, failure.is_none());
        }
    }
    Ok(results)
}

fn failed(results: &BTreeMap<String, bool>) -> BTreeSet<&str> {
    results.iter().filter(|(_, has_passed)| !**has_passed).map(|(name, _)| name.as_str()).collect()
}

fn report(server: &str, results: &BTreeMap<String, bool>) -> Result<()> {
    let passed = results.len() - failed(results).len();
    Ok(writeln!(std::io::stdout(), "Curator on {server}: {passed} of {} tests passed", results.len())?)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn its_tests_pass_except_the_listed_ones() -> Result<()> {
    let few = "-Dtest=TestPersistentTtlNode,TestLockACLs,TestDistributedAtomicLong,TestSharedCount";
    let results = run(soak::amount(&[few][..], &[])).await?;
    report("Holdfast", &results)?;
    let list = std::fs::read_to_string(in_checkout("tests/outside/java/expected-failures.txt"))?;
    // A listed test that passes is an error too.
    let expected: BTreeSet<_> = list.lines().filter(|name| results.contains_key(*name)).collect();
    ensure!(failed(&results) == expected, "failed: {:#?}\nexpected: {expected:#?}", failed(&results));
    ensure!(results.len() - expected.len() >= soak::amount(20, 270));
    Ok(())
}

#[tokio::test]
#[ignore = "it runs the peer: make soak"]
async fn zookeeper_passes_all_of_them() -> Result<()> {
    let results = run(&["-Dserver=embedded"]).await?;
    report("ZooKeeper", &results)?;
    ensure!(failed(&results).is_empty() && results.len() > 270, "failed: {:#?}", failed(&results));
    Ok(())
}
