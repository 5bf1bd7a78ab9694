//! Every alert of the chart has a runbook section, and `promtool` shows it firing and not firing.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::in_checkout;
use serde_json::Value;

use super::prometheus_tool;

const RULE_TESTS: &str = "helm/alerts/tests.yaml";

fn yaml(path: &str) -> Result<Value> {
    Ok(serde_yaml::from_slice(&fs::read(in_checkout(path))?)?)
}

/// Returns the items of the list `inner` in all items of the list `outer`.
fn nested(file: &Value, outer: &str, inner: &str) -> Vec<Value> {
    let lists = file[outer].as_array().into_iter().flatten().filter_map(|item| item[inner].as_array());
    lists.flatten().cloned().collect()
}

fn rules() -> Result<Vec<Value>> {
    Ok(nested(&yaml("helm/holdfast/files/alerts.yaml")?, "groups", "rules"))
}

/// Returns the words of a text that have this prefix.
fn words(text: &Value, prefix: &str) -> Vec<String> {
    let text = text.to_string();
    let words = text.split(|c: char| !c.is_alphanumeric() && !"_$.".contains(c));
    words.filter(|word| word.starts_with(prefix)).map(str::to_owned).collect()
}

/// Returns the metrics that the alerts use and that the members of an open cluster must have.
pub(super) fn member_metrics() -> Result<BTreeSet<String>> {
    let others = ["holdfast_tls_", "holdfast_cluster_", "holdfast_operator_", "holdfast_backup_"];
    let metrics = rules()?.into_iter().flat_map(|rule| words(&rule["expr"], "holdfast_"));
    Ok(metrics.filter(|metric| !others.iter().any(|prefix| metric.starts_with(prefix))).collect())
}

#[test]
fn alerts_and_runbook_sections_match() -> Result<()> {
    let page = fs::read_to_string(in_checkout("docs/guides/runbooks.md"))?;
    let sections: BTreeSet<&str> = page.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let rules = rules()?;
    assert_eq!(sections, rules.iter().filter_map(|rule| rule["alert"].as_str()).collect());
    ensure!(sections.len() == rules.len() && !rules.is_empty(), "alert names must be unique");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn promtool_shows_each_alert_firing_and_not_firing() -> Result<()> {
    let tests = yaml(RULE_TESTS)?;
    let quiet = nested(&tests, "tests", "alert_rule_test");
    let firing = nested(&tests, "tests", "promql_expr_test");
    for rule in rules()? {
        let name = rule["alert"].as_str().context("an alert name")?;
        let is_quiet = |test: &Value| test["alertname"] == name && test["exp_alerts"].is_null();
        ensure!(quiet.iter().any(is_quiet), "{RULE_TESTS} has no case in which {name} does not fire");
        let mut samples = firing.iter().filter_map(|test| test["exp_samples"][0]["labels"].as_str());
        let fired = samples.find(|labels| labels.contains(&format!(r#""{name}",alertstate="firing""#)));
        let labels = fired.with_context(|| format!("{RULE_TESTS} has no case in which {name} fires"))?;
        for used in words(&rule["annotations"], "$labels.") {
            let label = used.replace("$labels.", ",") + "=";
            ensure!(labels.contains(&label), "the text of {name} uses {used}, but its labels are {labels}");
        }
    }
    let output =
        prometheus_tool("promtool")?.args(["test", "rules"]).arg(in_checkout(RULE_TESTS)).output().await;
    let output = output.context("run promtool, which .ci/tools/get-test-tools provides")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}
