//! The keys that the layers of releases make secret.

use anyhow::Result;
use holdfast_tests::harness::{Cluster, Shell};
use serde_json::json;

#[tokio::test]
async fn a_key_is_secret_if_it_replaces_a_secret_one_at_above_or_below_its_name() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    // The keys, the mark, the layers of each release, and the prefixes that become secret.
    let cases = [
        ("a/x b/y", "a/db/password", "a/ b/", "b/db/password"),
        ("a/x b/y", "b/y", "a/ b/", ""),
        ("a/x b/db", "a/db/password", "a/ b/", "b/db"),
        ("a/x a/y b/z", "a/", "a/ b/", "b/x b/y"),
        ("a/x b/y c/z", "a/x", "a/ b/,b/ c/", "b/x c/x"),
        ("a/x a/b/y", "a/x", "a/ a/b/", "a/b/x"),
    ];
    for (number, (keys, mark, releases, overrides)) in cases.into_iter().enumerate() {
        let namespace = format!("case-{number}");
        shell.text(&["namespace", "create", &namespace])?;
        let config =
            |line: String| shell.json(&Vec::from_iter(format!("config {line} -n {namespace}").split(' ')));
        keys.split(' ').try_for_each(|key| config(format!("put {key} value")).map(drop))?;
        releases.split(',').try_for_each(|layers| config(format!("release create {layers}")).map(drop))?;
        shell.text(&["config", "secret", "add", mark, "-n", &namespace])?;
        let mut expected = Vec::from_iter(overrides.split_whitespace().chain([mark]));
        expected.sort_unstable();
        assert_eq!(config("secret list".to_owned())?["prefixes"], json!(expected), "{mark} in {releases}");
    }
    Ok(())
}

#[tokio::test]
async fn an_override_stays_secret_when_its_releases_go() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let endings = ["release rm b/ *", "release rm b/ v1", "release create b/ --no-base --keep 1"];
    for (number, ending) in endings.into_iter().enumerate() {
        let namespace = format!("case-{number}");
        shell.text(&["namespace", "create", &namespace])?;
        let line = |line: &str| format!("config {line} -n {namespace}");
        let config = |words: &str| shell.text(&Vec::from_iter(line(words).split(' ')));
        for key in ["a/present", "a/deleted/key", "a/unused", "b/present", "b/deleted/key", "b/public"] {
            config(&format!("put {key} value"))?;
        }
        for mark in ["a/present", "a/deleted/", "a/unused"] {
            config(&format!("secret add {mark}"))?;
        }
        config("rm b/deleted/key")?;
        config("release create a/ b/")?;
        config(ending)?;
        let listed = shell.json(&Vec::from_iter(line("secret list").split(' ')))?;
        let expected = ["a/deleted/", "a/present", "a/unused", "b/deleted/", "b/present"];
        assert_eq!(listed["prefixes"], json!(expected), "{ending}");
    }
    Ok(())
}

#[tokio::test]
async fn an_override_stays_secret_when_the_key_that_it_replaces_goes() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let config = |line: &str| shell.text(&Vec::from_iter(format!("config {line}").split(' ')));
    let steps = [
        "put a/kept 1,put a/early 1,put b/early 1,secret add a/,release create a/ b/,put a/late 1,put b/late 1",
        "rm a/early,rm a/late",
        "erase a/late",
        "release create a/ b/ --keep 1,erase a/early",
    ];
    for step in steps {
        step.split(',').try_for_each(|line| config(line).map(drop))?;
        let listed = shell.json(&["config", "secret", "list"])?;
        assert_eq!(listed["prefixes"], json!(["a/", "b/early", "b/kept", "b/late"]), "after {step}");
    }
    Ok(())
}

#[tokio::test]
async fn a_layer_with_more_overrides_than_marks_becomes_secret_as_a_whole() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let scratch = holdfast_tests::harness::Scratch::new()?;
    let file = scratch.path().join("keys.yaml");
    std::fs::write(&file, String::from_iter((100..400).map(|number| format!("k{number}: 1\n"))))?;
    for layer in ["a/", "b/"] {
        shell.text(&["config", "import", &file.to_string_lossy(), "--prefix", layer])?;
    }
    for line in ["secret add a/", "release create a/ b/", "release create b/ --no-base --keep 1"] {
        shell.text(&Vec::from_iter(format!("config {line}").split(' ')))?;
    }
    assert_eq!(shell.json(&["config", "secret", "list"])?["prefixes"], json!(["a/", "b/"]));
    Ok(())
}

#[tokio::test]
async fn a_copy_of_a_secret_that_cannot_be_marked_is_refused() -> Result<()> {
    let planted = super::Planted::new(1).await?;
    let user = planted.shell(&planted.cluster.token_with_role("user", "user", Some("default")).await?)?;
    let refusal = user.refusal(6, &["config", "promote", "prod/", "copy/", "--include-secrets"])?;
    assert!(refusal.contains("config secret add copy/db/password"), "{refusal}");
    user.refusal(3, &["config", "get", "copy/db/password"]).map(drop)
}

#[tokio::test]
async fn a_copy_of_a_layer_gets_marks_only_for_its_keys() -> Result<()> {
    let planted = super::Planted::new(1).await?;
    let owner = planted.shell(&planted.owner)?;
    for line in [
        "put a/x 1",
        "put a/y 1",
        "secret add a/",
        "put b/x 2",
        "release create a/ b/",
        "promote b/ c/ --include-secrets",
    ] {
        owner.text(&Vec::from_iter(format!("config {line}").split(' ')))?;
    }
    let listed = owner.json(&["config", "secret", "list"])?["prefixes"].to_string();
    assert!(listed.contains("\"c/x\"") && !listed.contains("c/y"), "{listed}");
    Ok(())
}

#[tokio::test]
async fn can_i_and_whoami_say_what_a_request_would_get() -> Result<()> {
    let planted = super::Planted::new(1).await?;
    let viewer = planted.shell(&planted.viewer)?;
    let owner = planted.shell(&planted.owner)?;
    for (keys, is_allowed) in
        [("keys/prod/db/password", false), ("keys/prod/*", false), ("keys/prod/db/host", true)]
    {
        assert_eq!(viewer.run(&["can-i", "read", keys])?.status.success(), is_allowed, "{keys}");
        owner.text(&["can-i", "read", keys])?;
    }
    assert!(owner.text(&["whoami"])?.contains("report:keys/*"));
    Ok(())
}
