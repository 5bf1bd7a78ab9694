//! The web console in Chromium (the scenarios are in `tests/console`), and its guards over plain HTTP.

use anyhow::{Result, ensure};
use holdfast_api::access::{Resource, Role, Rule, Verb};
use holdfast_runtime::tls::AccessMode;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Scratch, Security, TestCa, in_checkout, soak};
use serde_json::{Value, json};
use tokio::process::Command;

fn describe(cluster: &Cluster) -> Value {
    let nodes = cluster.nodes().iter().map(|node| {
        json!({"name": node.name(), "url": node.api_url(), "pid": node.process_id(), "log": node.log()})
    });
    let security = cluster.security();
    json!({"nodes": nodes.collect::<Vec<_>>(), "ca": security.ca_file(), "admin": security.admin_token()})
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_console_works_in_chromium() -> Result<()> {
    let enforced = Cluster::start_secure(3, AccessMode::Enforced).await?;
    let open = Cluster::start_secure(1, AccessMode::Open).await?;
    let rule = |verb, resource| Rule { verb, resource, name: "team/*".to_owned() };
    let rules = vec![rule(Verb::Write, Resource::Keys), rule(Verb::Acquire, Resource::Locks)];
    enforced.put_record(&Role { name: "team".to_owned(), rules, managed_by: None }).await?;
    enforced.bind("token:owner", "monitor", None).await?;
    let mut tokens = serde_json::Map::new();
    for (name, role) in [
        ("owner", "owner"),
        ("worker", "user"),
        ("viewer", "viewer"),
        ("tenant", "team"),
        ("leaver", "viewer"),
    ] {
        tokens.insert(name.to_owned(), enforced.token_with_role(name, role, Some("default")).await?.into());
    }
    let setup = json!({
        "enforced": describe(&enforced),
        "open": describe(&open),
        "tokens": tokens,
        "locks": soak::amount(192, 10_048),
        "keys": soak::amount(2_000, 100_000),
        "is_full": soak::amount(false, true),
    });
    run_scenarios("scenarios.py", 16, &setup).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn people_sign_in_at_a_provider_and_publish_in_chromium() -> Result<()> {
    const SECRET: &str = "a secret+with/odd:characters%";
    let secrets = Scratch::new()?;
    std::fs::write(secrets.path().join("partner"), format!("{SECRET}\r\n"))?;
    let args = vec![
        "--console-issuers=corp,partner".to_owned(),
        format!("--console-secrets-dir={}", secrets.path().display()),
    ];
    let options = NodeOptions { args, env: Vec::new() };
    let binary = Binary::locate()?;
    let cluster =
        Cluster::start_secured(&binary, 3, AccessMode::Enforced, &Security::generate()?, &options).await?;
    cluster.bind("group:corp/publishers", "owner", Some("default")).await?;
    cluster.bind("group:partner/editors", "user", Some("default")).await?;
    let ca = TestCa::generate("provider")?;
    let server = ca.issue("provider", &["127.0.0.2"])?;
    let setup = json!({
        "enforced": describe(&cluster),
        "tokens": {},
        "binary": binary.path(),
        "provider": {"ca": ca.pem(), "cert": server.cert_pem, "key": server.key_pem, "secret": SECRET},
        "is_full": soak::amount(false, true),
    });
    run_scenarios("publishing.py", 6, &setup).await
}

async fn run_scenarios(file: &str, count: usize, setup: &Value) -> Result<()> {
    let mut command = Command::new(in_checkout(".ci/tools/get-browser"));
    command.arg(in_checkout("tests/console").join(file)).env("CONSOLE_SETUP", setup.to_string());
    let output = command.kill_on_drop(true).output().await?;
    let report = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && report.contains(&format!("Ran {count} tests")), "{report}");
    Ok(())
}

#[tokio::test]
async fn only_browsers_are_led_to_the_console_and_a_flag_turns_it_off() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let http = cluster.http().clone();
    let url = cluster.nodes()[0].api_url();
    let html = |path: &str| http.get(format!("{url}{path}")).header("Accept", "text/html, */*");
    let browser = |path: &str| html(path).header("Upgrade-Insecure-Requests", "1").send();
    for path in ["/", "/console"] {
        let page = browser(path).await?.error_for_status()?;
        assert_eq!(page.url().path(), "/console/");
        assert!(page.headers()["content-security-policy"].to_str()?.starts_with("default-src 'none'; "));
    }
    assert_eq!(html("/").send().await?.json::<Value>().await?["code"], "route-not-found");

    let post = || http.post(format!("{url}/console/edit"));
    assert_eq!(post().header("Sec-Fetch-Site", "cross-site").send().await?.status(), 403);
    assert_eq!(post().body(vec![b'x'; (2 << 20) + 1]).send().await?.status(), 413);
    for (query, status) in
        [("lock?name=..", 422), ("locks?ns=absent", 404), ("version?key=k&revision=x", 422), ("x", 404)]
    {
        assert_eq!(browser(&format!("/console/{query}")).await?.status(), status, "{query}");
    }

    cluster.node_mut(0).set_args(vec!["--console=false".to_owned()]);
    cluster.node_mut(0).restart()?;
    cluster.wait_serving().await?;
    for path in ["/", "/console/"] {
        assert_eq!(browser(path).await?.json::<Value>().await?["code"], "route-not-found", "{path}");
    }
    Ok(())
}
