//! `holdfast init`, and the guide that secures three hosts with it.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, ensure};
use holdfast_runtime::pki;
use holdfast_tests::harness::{Binary, Cluster, Network, NodeOptions, Scratch, Shell};

use super::readme::{bash, block_with};

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs root: make test-all"]
fn the_guide_secures_three_hosts_and_grants_a_lock_in_at_most_seven_commands() -> Result<()> {
    Network::new(3)?.run(async |network| {
        let scratch = Scratch::new()?;
        let root = |host: usize| scratch.path().join(format!("host{host}")).display().to_string();
        let mut block = block_with("docs/guides/security.md", "holdfast init /etc/holdfast n1")?;
        ensure!(!block.contains("openssl"));
        for (number, host) in (1..).zip(network.hosts()) {
            block = block.replace(&format!("n{number}.example.org"), &host.addresses().api.ip().to_string());
        }
        let commands =
            Vec::from_iter(block.lines().filter(|line| !line.is_empty() && !line.starts_with('#')));
        ensure!(commands.len() <= 7, "{commands:?}");
        let serve =
            commands.iter().position(|line| line.starts_with("holdfast serve")).context("no node starts")?;
        let on_first = |lines: &[&str]| -> Result<String> {
            // Each host has the folder at another path, so no file may depend on that.
            let scp = format!("scp() {{ cp -rp $2 {}/${{3%%:*}}; }}", scratch.path().display());
            let script = lines.join("\n").replace("/etc/holdfast", &root(0));
            let output = bash(&format!("{scp}\n{script}"), "")?.env_remove("HOLDFAST_ENDPOINT").output()?;
            ensure!(output.status.success(), "{script}: {output:?}");
            Ok(String::from_utf8(output.stdout)?)
        };

        on_first(&commands[..serve])?;
        let first = network.hosts()[0].addresses().api.ip().to_string();
        let mut nodes = Vec::new();
        for (number, host) in network.hosts().iter().enumerate() {
            let ip = host.addresses().api.ip().to_string();
            let folder = if number == 0 { root(0) } else { scratch.path().join(&ip).display().to_string() };
            let line = commands[serve]
                .replace("/etc/holdfast", &folder)
                .replace(&format!(" {first}"), &format!(" {ip}"));
            let mut node = host.command(Binary::locate()?.path());
            node.args(line.split(' ').skip(1)).env("HOLDFAST_NAME", format!("n{number}"));
            node.env("HOLDFAST_DATA_DIR", format!("{}-data", root(number)))
                .env("HOLDFAST_DISK_RESERVE_BYTES", "1048576");
            nodes.push(KillOnDrop(node.stdout(Stdio::null()).spawn()?));
        }
        let checks = ["holdfast cluster status", "! HOLDFAST_TOKEN_FILE= holdfast config list || exit 1"];
        let shown = on_first(&[&commands[serve + 1..], &checks].concat())?;
        ensure!(
            shown.contains("granted") && shown.contains("enforced") && shown.matches(" voter ").count() == 2,
            "{shown}"
        );
        Ok(())
    })
}

#[test]
fn init_again_keeps_the_ca_the_keys_and_the_settings_and_adds_a_name() -> Result<()> {
    let scratch = Scratch::new()?;
    let dir = scratch.path().join("it's here");
    let shell = Shell::without_endpoint()?;
    let path = dir.to_str().context("a path")?;
    let read = |name: &str| fs::read_to_string(dir.join(name));
    let kept = || -> Result<Vec<String>> {
        let names = ["ca.crt", "ca.key", "peer.key", "gossip.key", "admin.token", "node.yaml", "client.env"];
        names.into_iter().map(|name| Ok(read(name)?)).collect()
    };
    for host in ["n1:7700", "https://n1", "a b", ""] {
        ensure!(shell.refusal(2, &["init", path, host])?.contains("without a scheme or a port"));
    }
    ensure!(shell.refusal(2, &["init", "n1.example.org", "n2.example.org"])?.contains("looks like a host"));
    ensure!(!dir.exists());

    shell.text(&["init", path, "N1.test", "[2001:db8::1]"])?;
    for entry in fs::read_dir(&dir)? {
        ensure!(entry?.metadata()?.mode() & 0o077 == 0);
    }
    let script = ". \"$DIR/client.env\"; echo \"$HOLDFAST_ENDPOINT\"; cat \"$HOLDFAST_TOKEN_FILE\"";
    let sourced = String::from_utf8(bash(script, "")?.env("DIR", &dir).output()?.stdout)?;
    ensure!(
        sourced == format!("https://n1.test:7700,https://[2001:db8::1]:7700\n{}", read("admin.token")?),
        "{sourced}"
    );

    let before = kept()?;
    let certificate = read("tls.crt")?;
    shell.text(&["init", path, "n1.test"])?;
    ensure!(read("tls.crt")? == certificate);
    shell.text(&["init", path, "n4.test"])?;
    let names = pki::inspect(&read("tls.crt")?)?.remove(0).names;
    ensure!(
        ["n1.test", "2001:db8::1", "n4.test"].iter().all(|name| names.contains(&(*name).to_owned())),
        "{names:?}"
    );
    ensure!(kept()? == before);

    // An administrator may keep these elsewhere.
    for name in ["admin.token", "peer.key"] {
        fs::remove_file(dir.join(name))?;
    }
    fs::set_permissions(dir.join("tls.key"), fs::Permissions::from_mode(0o640))?;
    shell.text(&["init", path, "n6.test"])?;
    ensure!(!dir.join("admin.token").exists() && !dir.join("peer.key").exists());
    ensure!(dir.join("tls.key").metadata()?.mode() & 0o777 == 0o640);
    let certificate = read("tls.crt")?;
    fs::remove_file(dir.join("tls.crt"))?;
    ensure!(shell.refusal(2, &["init", path, "n5.test"])?.contains("tls.crt"));

    let key = read("tls.key")?;
    fs::write(dir.join("tls.crt"), certificate)?;
    fs::remove_file(dir.join("node.yaml"))?;
    shell.text(&["init", path, "n6.test"])?;
    ensure!(dir.join("node.yaml").exists() && !dir.join("admin.token").exists());
    fs::remove_file(dir.join("ca.crt"))?;
    ensure!(shell.refusal(2, &["init", path, "n5.test"])?.contains("ca.crt") && read("tls.key")? == key);
    Ok(())
}

#[tokio::test]
async fn only_a_node_that_is_open_by_default_checks_the_host_header() -> Result<()> {
    for (args, status) in [(vec![], 403), (vec!["--access=open".to_owned()], 200)] {
        let cluster = Cluster::launch(1, &NodeOptions { args, env: Vec::new() }).await?;
        let request = cluster.http().get(cluster.nodes()[0].api_url() + "/v1/cluster");
        ensure!(request.header("host", "rebound.example:7700").send().await?.status() == status);
    }
    Ok(())
}

#[test]
#[ignore = "needs root: make test-all"]
fn health_names_a_node_that_is_open_beyond_loopback() -> Result<()> {
    Network::new(1)?.run(async |network| {
        let cluster = Cluster::start_in(&network, &Binary::locate()?, &NodeOptions::default()).await?;
        let health = Shell::at(&cluster.endpoints())?.text(&["cluster", "health"])?;
        ensure!(
            health.starts_with("healthy") && health.contains("runs with --access open at --api-addr"),
            "{health}"
        );
        Ok(())
    })
}
