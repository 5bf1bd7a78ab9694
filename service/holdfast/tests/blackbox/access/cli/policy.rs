//! `holdfast access`, `whoami` and `can-i`.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{AccessMode, Cluster, Shell};
use serde_json::json;

use super::{DENIED, NEGATIVE, NOT_FOUND, UNAVAILABLE, USAGE, contains, shell_with, text_of, words};

#[tokio::test]
async fn an_admin_manages_the_policy_from_the_command_line() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let admin = shell_with(&cluster, cluster.security().admin_token())?;
    contains(&admin.text(&["whoami"])?, &["admin", "enforced", "all rights"])?;
    tokens(&cluster, &admin)?;
    roles_and_bindings(&cluster, &admin)?;
    quotas_and_revocations(&cluster, &admin)?;
    issuers(&cluster, &admin)
}

fn tokens(cluster: &Cluster, admin: &Shell) -> Result<()> {
    let token = admin.text(&words("access token create ci --role user"))?;
    ensure!(token.lines().count() == 1, "only the token is on standard output");
    let ci = shell_with(cluster, &token)?;
    ci.text(&words("config put app/color blue"))?;
    contains(&ci.text(&["whoami"])?, &["token:ci", "expires", "user", "write:keys/*", "sessions"])?;
    contains(&ci.refusal(DENIED, &words("access token list"))?, &["token:ci", "admin"])?;

    let second = admin.json(&words("access token create ci --ttl 1h"))?;
    let id = second["name"].as_str().context("an id")?;
    let rotated = second["token"].as_str().context("a token")?;
    let listed = admin.text(&words("access token list"))?;
    ensure!(listed.lines().count() == 3 && listed.contains(id) && !listed.contains(rotated), "{listed}");
    let rotated = shell_with(cluster, rotated)?;
    ensure!(rotated.json(&["whoami"])?["expires_at"] == second["expires_at"]);
    admin.text(&["access", "token", "delete", id])?;
    contains(&rotated.refusal(DENIED, &["whoami"])?, &["unauthenticated", "--token-file"])?;
    ci.text(&words("config get app/color"))?;
    admin.text(&words("access token delete ci"))?;
    ci.refusal(DENIED, &words("config get app/color"))?;
    contains(&admin.refusal(NOT_FOUND, &words("access token delete ci"))?, &["access token list"])?;

    contains(&admin.refusal(USAGE, &words("access token create x --role usr"))?, &["usr"])?;
    contains(
        &admin.refusal(USAGE, &words("access token create x --role admin -n a"))?,
        &["--all-namespaces"],
    )?;
    ensure!(admin.json(&words("access token list"))?["items"] == json!([]));
    Ok(())
}

fn roles_and_bindings(cluster: &Cluster, admin: &Shell) -> Result<()> {
    let app = shell_with(cluster, &admin.text(&words("access token create app"))?)?;
    let denial = app.refusal(DENIED, &words("config put app/a 1"))?;
    contains(&denial, &["token:app", "keys/app/a", "to allow it:"])?;
    let no = app.run(&words("can-i write keys/app/a"))?;
    ensure!((no.status.code(), no.stdout.as_slice()) == (Some(NEGATIVE), b"no\n"), "{no:?}");
    contains(&admin.text(&words("access report"))?, &["token:app", "keys/app/a", "does not manage"])?;

    admin.text(&words("access role put deployer --rule write:keys/app/* --rule acquire:locks/deploy"))?;
    contains(&admin.text(&words("access role get deployer"))?, &["write:keys/app/* acquire:locks/deploy"])?;
    let binding = admin.json(&words("access grant token:app deployer"))?;
    ensure!(admin.json(&words("access grant token:app deployer"))? == binding);
    let name = binding["name"].as_str().context("a name")?;
    app.text(&words("config put app/a 1"))?;
    ensure!(app.text(&words("can-i acquire locks/deploy"))? == "yes\n");
    ensure!(admin.json(&words("can-i read keys/app/* --as token:app"))?["binding"] == name);
    for denied in ["can-i acquire locks/deploy -n other", "can-i read keys/*", "can-i backup"] {
        ensure!(app.run(&words(denied))?.status.code() == Some(NEGATIVE), "{denied}");
    }
    app.refusal(USAGE, &words("can-i read"))?;

    admin.text(&["access", "binding", "delete", name])?;
    app.refusal(DENIED, &words("config get app/a"))?;
    admin.text(&words("access binding put readers --role viewer --subject token:app --subject sa:a/* -A"))?;
    let expected =
        json!({"name": "readers", "role": "viewer", "subjects": ["token:app", "sa:a/*"], "namespace": "*"});
    ensure!(admin.yaml(&words("access binding get readers"))? == expected);
    app.text(&words("config get app/a"))?;
    contains(&admin.refusal(USAGE, &words("access role get user"))?, &["built in"])?;
    contains(&admin.refusal(NOT_FOUND, &words("access role delete nope"))?, &["access role list"])
}

fn quotas_and_revocations(cluster: &Cluster, admin: &Shell) -> Result<()> {
    admin.text(&words("namespace create small"))?;
    let user = shell_with(cluster, &admin.text(&words("access token create u --role user -n small"))?)?;
    admin.text(&words("access quota put small --for-namespace small --keys 1 --bytes 1MiB"))?;
    contains(&admin.text(&words("access quota list"))?, &["bytes=1048576 keys=1"])?;
    user.text(&words("config put a 1 -n small"))?;
    contains(&user.refusal(DENIED, &words("config put b 1 -n small"))?, &["access quota put"])?;
    admin.refusal(USAGE, &words("access quota put q --for-namespace small --sessions 1"))?;

    admin.text(&words("access revoke token:u"))?;
    contains(&user.refusal(DENIED, &["whoami"])?, &["revoked"])?;
    contains(&admin.text(&words("access revocation list"))?, &["token:u"])?;
    admin.text(&words("access revocation delete token:u"))?;
    user.text(&["whoami"]).map(drop)
}

fn issuers(cluster: &Cluster, admin: &Shell) -> Result<()> {
    let security = cluster.security();
    let file = security.dir().join("with-key.pem");
    std::fs::write(&file, std::fs::read_to_string(security.key_file())? + security.ca().pem())?;
    // The node fetches the issuer's keys, so the URL is its own.
    let url = cluster.nodes()[0].api_url();
    let put = ["access", "issuer", "put", "corp", "--url", &url, "--audience", "a", "--issuer-ca-file"];
    admin.text(&[&put[..], &[text_of(&file)?]].concat())?;
    let issuer = admin.json(&words("access issuer get corp"))?;
    ensure!(issuer["url"] == url && issuer["ca"] == security.ca().pem(), "{issuer}");
    Ok(())
}

#[tokio::test]
async fn a_report_without_a_member_is_no_success() -> Result<()> {
    let mut cluster = Cluster::start_secure(3, AccessMode::Permissive).await?;
    let admin = shell_with(&cluster, cluster.security().admin_token())?;
    admin.text(&words("access report"))?;
    let follower = (cluster.wait_leader().await? + 1) % 3;
    cluster.node_mut(follower).stop().await?;
    let report = admin.run(&words("access report"))?;
    ensure!(report.status.code() == Some(UNAVAILABLE) && !report.stdout.is_empty(), "{report:?}");
    contains(&String::from_utf8(report.stderr)?, &["no response from"])
}
