//! Layers, the meaning of files, secrets, and the checks of values.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Binary, Scratch, Shell, in_checkout, soak};

use crate::cli::config::{FAILED, NOT_FOUND, node, put, text, with_input};
use crate::clients::{run, tool};

/// Splits the arguments of `holdfast config`.
pub(super) fn config(line: &str) -> Vec<&str> {
    std::iter::once("config").chain(line.split(' ')).collect()
}

fn accepts(shell: &Shell, line: &str, input: &str) -> Result<bool> {
    let output = with_input(shell, &config(line), input.as_bytes())?;
    ensure!(matches!(output.status.code(), Some(0 | FAILED)), "{line}: {output:?}");
    Ok(output.status.success())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn reference_parsers_read_the_same_after_an_import_and_an_export() -> Result<()> {
    let (cluster, _) = node().await?;
    let mut python = tool("python");
    python.arg(in_checkout("tests/formats/round_trip.py")).arg(Binary::locate()?.path());
    python.args([soak::seed(1)?, soak::amount(6, 200)].map(|number| number.to_string()));
    run(python.env("HOLDFAST_ENDPOINT", cluster.endpoints().join(","))).await.map(drop)
}

#[tokio::test]
async fn profiles_become_layers_that_are_merged_compared_and_promoted() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let file =
        "db: {host: local, port: 1}\n---\nspring.config.activate.on-profile: prod\ndb: {host: remote}\n";
    ensure!(accepts(&shell, "import - --format yaml --prefix base/ --profile prod=prod/", file)?);
    assert_eq!(shell.text(&config("exec base/ prod/ -- printenv DB_HOST DB_PORT"))?, "remote\n1\n");
    assert_eq!(shell.text(&config("export prod/ base/ --format properties"))?, "db.host=local\ndb.port=1\n");
    let sync = |prefixes: &str| {
        Ok::<_, anyhow::Error>(format!("sync {prefixes} {} --once --file a.yaml", text(scratch.path())?))
    };
    shell.text(&config(&sync("base/ prod/")?))?;
    ensure!(shell.refusal(NOT_FOUND, &config(&sync("base/ typo/")?))?.contains("--allow-empty"));
    shell.refusal(FAILED, &config(&(sync("base/")? + " --check false")))?;
    assert_eq!(std::fs::read_to_string(scratch.path().join("a.yaml"))?, "db:\n  host: remote\n  port: 1\n");

    ensure!(!accepts(&shell, "diff base/ prod/", "")?);
    shell.text(&config("promote base/ prod/"))?;
    ensure!(accepts(&shell, "diff base/ prod/", "")?);
    assert_eq!(shell.json(&config("history --prefix prod/"))?["revisions"].as_array().map(Vec::len), Some(2));
    Ok(())
}

#[tokio::test]
async fn secrets_are_masked_until_they_are_asked_for() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let first = put(&shell, "a/key", "hidden-1")?;
    shell.text(&config("release create a/"))?;
    put(&shell, "a/key", "hidden-2")?;
    put(&shell, "b/key", "plain")?;
    shell.text(&config("secret add a/"))?;
    let lines = format!(
        "history a/key -o json,diff a/key {first},diff --prefix a/ {first},rollback --prefix a/ --to {first} --dry-run,diff a/ b/,\
         promote a/ b/ --include-secrets --dry-run,release diff a/ v1"
    );
    for (line, flag) in lines.split(',').flat_map(|line| [(line, ""), (line, " --show-secrets")]) {
        let printed = String::from_utf8(shell.run(&config(&format!("{line}{flag}")))?.stdout)?;
        ensure!(
            !printed.is_empty() && printed.contains("hidden-") != flag.is_empty(),
            "{line}{flag}: {printed}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn syntax_and_schemas_apply_to_yaml_values_and_imported_trees() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let schema = r#"{"required": ["port"], "properties": {"port": {"type": "integer"}}}"#;
    for (line, input, is_accepted) in [
        ("schema set value/ -", schema, true),
        ("schema set old/ - --values json", schema, true),
        ("schema set tree/ - --values tree", schema, true),
        ("put value/a - --content-type application/yaml", "port: 1", true),
        ("put value/a - --content-type application/yaml", "port: one", false),
        ("put old/a - --content-type application/yaml", "port: one", true),
        ("put old/a - --content-type application/yaml", "port: [", false),
        ("put old/a - --content-type application/yaml --allow-invalid", "port: [", true),
        ("import - --format yaml --prefix tree/", "host: a", false),
        ("import - --format yaml --prefix tree/", "port: 1", true),
        ("put tree/port -", "one", false),
    ] {
        assert_eq!(accepts(&shell, line, input)?, is_accepted, "{line}: {input}");
    }
    Ok(())
}
