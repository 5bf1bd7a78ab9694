//! The guide's recipe for Vault, against a real server.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use holdfast_runtime::keys::KeyRing;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, PortReservation, Scratch, in_checkout, poll};
use tokio::process::Command;

use super::{TIMEOUT, check_value, client, files_with, put, random_text, wait_until};

/// Returns the guide's code blocks of a language in one section.
fn blocks(section: &str, language: &str) -> Result<Vec<String>> {
    let guide = std::fs::read_to_string(in_checkout("docs/guides/encryption.md"))?;
    let text = guide.split("\n## ").find(|text| text.starts_with(section)).context("no such section")?;
    let fence = format!("\n```{language}\n");
    Ok(text.split(&fence).skip(1).filter_map(|rest| Some(rest.split_once("\n```")?.0.to_owned())).collect())
}

struct Vault {
    program: PathBuf,
    address: String,
    scratch: Scratch,
}

impl Vault {
    fn shell(&self, script: &str) -> Command {
        let folder = self.program.parent().unwrap_or(Path::new("/"));
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", script]).current_dir(self.scratch.path()).kill_on_drop(true);
        command.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH").unwrap_or_default()));
        command.env("HOME", self.scratch.path()).env("VAULT_ADDR", format!("http://{}", self.address));
        command.stdout(Stdio::null());
        command
    }

    async fn run(&self, script: &str) -> Result<String> {
        let output = self.shell(script).env("VAULT_TOKEN", "root").stdout(Stdio::piped()).output().await?;
        ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Waits until the agent has written this many keys, and returns the fingerprint of the first.
async fn first_of(file: &Path, count: usize) -> Result<String> {
    let written = poll("the agent", TIMEOUT, async || match KeyRing::read("file", file) {
        Ok(keys) if keys.all().len() == count => Polled::Ready(keys.fingerprints().remove(0)),
        other => Polled::NotYet(format!("{other:?}")),
    });
    written.await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn vault_agent_provides_the_key_and_rotates_it() -> Result<()> {
    let program = crate::etcd::installed(".ci/tools/get-vault", &[]).await?;
    let [address, internal] = PortReservation::take(2)?.release()?[..] else { unreachable!() };
    let vault = Vault { program, address: address.to_string(), scratch: Scratch::new()? };
    let server = format!(
        "exec vault server -dev -dev-root-token-id=root -dev-no-store-token -dev-listen-address={address}"
    );
    let _server = vault
        .shell(&server)
        .env("VAULT_CLUSTER_ADDR", format!("https://{internal}"))
        .stderr(Stdio::null())
        .spawn()?;
    let started = poll("Vault", TIMEOUT, async || match vault.run("vault secrets list").await {
        Ok(_) => Polled::Ready(()),
        Err(error) => Polled::NotYet(error.to_string()),
    });
    started.await?;

    let [setup, rotation] = &blocks("With Vault", "sh")?[..] else {
        anyhow::bail!("the guide has other scripts")
    };
    vault.run(setup).await?;
    let file = vault.scratch.path().join("encryption.keys");
    let config = blocks("With Vault", "hcl")?
        .concat()
        .replace("/run/holdfast", &vault.scratch.path().to_string_lossy());
    std::fs::write(vault.scratch.path().join("agent.hcl"), config)?;
    let _agent = vault.shell("exec vault agent -config agent.hcl").stderr(Stdio::null()).spawn()?;
    let first = first_of(&file, 1).await?;
    let key = std::fs::read_to_string(&file)?;
    let printed =
        vault.run(&format!("KEY={}\n{}", key.trim(), blocks("Rotate the key", "sh")?.concat())).await?;
    ensure!(printed.trim() == first, "the guide's fingerprint is {printed}");

    let options =
        NodeOptions { args: vec![format!("--encryption-key-file={}", file.display())], env: Vec::new() };
    let mut cluster = Cluster::start_with(1, &options).await?;
    wait_until(&cluster, "the first key", |view| view.complete && view.keys_in_use == [first.clone()])
        .await?;
    let secret = random_text(40);
    put(&client(&cluster)?, "password", &secret).await?;

    let wrapped = vault.run("cat wrapped.keys").await?;
    vault.run(&format!("set +e; VAULT_TOKEN=expired\n{rotation}\ntrue")).await?;
    ensure!(vault.run("cat wrapped.keys").await? == wrapped, "a failed rotation changed the file");
    vault.run(rotation).await?;
    let second = first_of(&file, 2).await?;
    wait_until(&cluster, "the second key", |view| view.complete && view.keys_in_use == [second.clone()])
        .await?;
    let rewrap = "vault write -f transit/keys/holdfast/rotate
                  vault write -field=ciphertext transit/rewrap/holdfast ciphertext=$(head -n1 wrapped.keys) > wrapped.new
                  mv wrapped.new wrapped.keys";
    vault.run(rewrap).await?;
    ensure!(first_of(&file, 1).await? == second);

    cluster.node_mut(0).restart()?;
    cluster.wait_serving().await?;
    ensure!(files_with(cluster.nodes()[0].data_dir(), &secret)?.is_empty());
    check_value(&client(&cluster)?, "password", &secret).await
}
