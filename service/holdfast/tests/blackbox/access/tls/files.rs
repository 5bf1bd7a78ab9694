//! Certificate, key and CA files that are unusable, or that change under a running node.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_runtime::pki::{self, CertificateSpec};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, Node, NodeOptions, Scratch, Security, TestCa};
use jiff::Timestamp;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;

use super::{TIMEOUT, admin_request, connect_tls, eventually, wait_metric};
use crate::rest::wire::read_response;

const HOUR: Duration = Duration::from_secs(3_600);
const RELOAD_FAILED: &str = "holdfast_tls_reload_failed";

#[tokio::test]
async fn an_unusable_file_stops_the_start_with_its_flag_and_the_cause() -> Result<()> {
    let security = Security::generate()?;
    let scratch = Scratch::new()?;
    let ca = security.ca();
    let name = Security::TLS_NAME;
    let expired = ca.issue_spec(&CertificateSpec::node(&[name], Timestamp::now() - 2 * HOUR, HOUR))?;
    let other = ca.issue("other", &["other.test"])?;
    let certificate = security.cert_file();
    let key = security.key_file();
    let bundle = security.ca_file();
    let foreign_ca = TestCa::generate("foreign")?;
    let cases = [
        (&certificate, "", "--tls-cert-file", "no certificate found"),
        (&certificate, &expired.cert_pem, "--tls-cert-file", "expired at"),
        (&certificate, &other.cert_pem, "--tls-cert-file", "is not valid for the name \"holdfast.test\""),
        (&key, &other.key_pem, "--tls-key-file", "does not match the certificate"),
        (&key, &other.key_pem[..100], "--tls-key-file", "invalid PEM"),
        (&bundle, foreign_ca.pem(), "--tls-cert-file", "not issued by a trusted CA"),
        (&bundle, &other.key_pem, "--tls-ca-file", "no certificate found"),
        (&security.client_ca_file(), "# none yet\n", "--client-ca-file", "no certificate found"),
    ];
    for (index, (path, text, flag, cause)) in cases.into_iter().enumerate() {
        let good = std::fs::read_to_string(path)?;
        security.replace_file(path, text)?;
        let mut node =
            Node::new(&Binary::locate()?, scratch.path(), &format!("n{index}"), NodeOptions::default())?;
        node.secure(&security, AccessMode::Permissive);
        node.start()?;
        let status = node.wait_exit(TIMEOUT).await?;
        let log = std::fs::read_to_string(node.log())?.replace("\\\"", "\"");
        ensure!(
            status.code() == Some(2) && log.contains(flag) && log.contains(cause),
            "{cause}: {status}: {log}"
        );
        ensure!(!log.contains(&other.key_pem[30..60]), "the log has a part of a key: {log}");
        security.replace_file(path, &good)?;
    }
    Ok(())
}

/// Replaces the certificate, the key and the CAs at once, as the kubelet updates a Secret volume.
fn swap(dir: &Path, version: &str, texts: [&str; 3]) -> Result<()> {
    std::fs::create_dir(dir.join(version))?;
    let names = ["tls.crt", "tls.key", "ca.crt"];
    for (name, text) in names.into_iter().zip(texts) {
        std::fs::write(dir.join(version).join(name), text)?;
    }
    let link = |target: &Path, name: &str| {
        symlink(target, dir.join("..new"))?;
        std::fs::rename(dir.join("..new"), dir.join(name))
    };
    link(version.as_ref(), "..data")?;
    for name in names.into_iter().filter(|name| !dir.join(name).is_symlink()) {
        link(&Path::new("..data").join(name), name)?;
    }
    Ok(())
}

#[tokio::test]
async fn a_swapped_volume_is_adopted_as_a_whole_or_not_at_all() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Permissive).await?;
    let security = cluster.security();
    let node = &cluster.nodes()[0];
    let served = async || {
        let stream = connect_tls(security, node.addresses().api).await?;
        anyhow::Ok(stream.get_ref().1.peer_certificates().context("a certificate")?.to_vec())
    };
    let first = served().await?;
    let mut earlier = connect_tls(security, node.addresses().api).await?;
    let next_ca = TestCa::generate("next CA")?;
    let next = next_ca.issue_spec(&CertificateSpec::node(&[Security::TLS_NAME], Timestamp::now(), HOUR))?;
    let both = format!("{}{}", security.ca().pem(), next_ca.pem());

    swap(security.dir(), "..1", [&next.cert_pem, &std::fs::read_to_string(security.key_file())?, &both])?;
    wait_metric(node, RELOAD_FAILED, &[], 1.0).await?;
    ensure!(served().await? == first, "a certificate without its key is served");
    ensure!(cluster.status(0).await?.access.context("access")?.ca_fingerprints.len() == 1);

    let as_saved_on_windows = format!("\u{feff}# renewed\r\n{}", next.cert_pem.replace('\n', "\r\n"));
    swap(security.dir(), "..2", [&as_saved_on_windows, &next.key_pem, &both])?;
    eventually("the new certificate", async || {
        ensure!(served().await? == pki::certificates(&next.cert_pem)?, "another one is served");
        Ok(())
    })
    .await?;
    wait_metric(node, RELOAD_FAILED, &[], 0.0).await?;
    for (certificate, pem) in [("node", next.cert_pem.as_str()), ("ca", next_ca.pem())] {
        let expiry = pki::inspect(pem)?[0].not_after.as_second() as f64;
        let name = "holdfast_tls_certificate_expiry_timestamp_seconds";
        wait_metric(node, name, &[("certificate", certificate)], expiry).await?;
    }
    earlier.write_all(&admin_request(security, "GET", "/v1/cluster", &Value::Null)?).await?;
    read_response(&mut earlier).await?.expect(200);
    let log = std::fs::read_to_string(node.log())?;
    ensure!(log.matches("the private key does not match the certificate").count() == 1, "{log}");
    Ok(())
}
