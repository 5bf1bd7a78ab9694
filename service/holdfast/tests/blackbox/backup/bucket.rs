//! Backups in a bucket of a real S3 server, and their encryption, checked against the `age` program.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, Shell};
use sha2::{Digest, Sha256};

use super::restored::RestoredCluster;
use super::s3_server::{Fault, S3Server, SECRET, installed, proxy, strict_proxy};

/// Exit codes.
const FAILED: i32 = 1;
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONFLICT: i32 = 4;
const UNAVAILABLE: i32 = 5;
const DENIED: i32 = 6;
const MIB: usize = 1 << 20;

struct Fixture {
    server: S3Server,
    cluster: Cluster,
    shell: Shell,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn backups_in_a_bucket_are_whole_or_absent() -> Result<()> {
    let (server, cluster) = tokio::try_join!(Box::pin(S3Server::start()), Box::pin(Cluster::start(1)))?;
    let shell = server.configure(Shell::at(&cluster.endpoints())?);
    let test = Fixture { server, cluster, shell };
    // More than one block of age.
    test.put("app/large", 100_000)?;
    test.shell.text(&["config", "put", "app/color", "blue"])?;
    test.encryption().context("encryption")?;
    test.access().context("access")?;
    test.retention().context("retention")?;
    Box::pin(test.race()).await.context("race")?;
    Box::pin(test.interruptions()).await.context("interruptions")?;
    Box::pin(test.dialects()).await.context("dialects")
}

fn rejects(shell: &Shell, code: i32, args: &[&str], cause: &str) -> Result<()> {
    let error = shell.refusal(code, args)?;
    ensure!(error.contains(cause) && !error.contains(SECRET), "{args:?} is not about {cause:?}: {error}");
    Ok(())
}

impl Fixture {
    fn path(&self, name: &str) -> String {
        self.server.scratch.path().join(name).display().to_string()
    }

    fn with(&self, name: &str, value: &str) -> Shell {
        self.shell.clone().with_env(name, value)
    }

    fn put(&self, key: &str, bytes: usize) -> Result<()> {
        fs::write(self.path("value"), vec![b'x'; bytes])?;
        self.shell.text(&["config", "put", key, "--file", &self.path("value")]).map(drop)
    }

    fn age(&self, program: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(installed("get-age")?.join(program));
        let output = command.args(args).current_dir(self.server.scratch.path()).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Takes a backup, and returns its URL.
    fn back_up(&self, args: &[&str]) -> Result<String> {
        Ok(self.shell.json(&[&["backup"], args].concat())?["url"].as_str().context("a URL")?.to_owned())
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let table = self.shell.text(&["backup", "list", folder])?;
        Ok(table.lines().skip(1).filter_map(|row| row.split_whitespace().last()).map(str::to_owned).collect())
    }

    fn encryption(&self) -> Result<()> {
        let [key, second, wrong, file, data] =
            ["key", "second", "wrong", "list", "data"].map(|name| self.path(name));
        for file in [&key, &second, &wrong] {
            self.age("age-keygen", &["-o", file])?;
        }
        let public = self.age("age-keygen", &["-y", &key])?;
        let other = self.age("age-keygen", &["-y", &second])?;
        let url = self.back_up(&["s3://backups/secret/", "--recipient", &public, "--recipient", &other])?;
        let mut stored = self.server.request("GET", url.trim_start_matches("s3://backups"), &[])?;
        ensure!(
            url.ends_with(".backup.age") && !stored.windows(9).any(|bytes| bytes == b"app/color"),
            "{url}"
        );
        let sha256 = hex::encode(Sha256::digest(&stored));
        let summary =
            self.shell.text(&["backup", "verify", &url, "--identity-file", &second, "--sha256", &sha256])?;
        ensure!(summary.contains("2 config keys") && summary.contains(&sha256), "{summary}");

        let restore = |from: &str, flags: &[&str], cause| {
            rejects(&self.shell, FAILED, &[&["restore", from, "--data-dir", &data], flags].concat(), cause)
        };
        restore(&url, &[], "the backup is encrypted; give its key")?;
        restore(&url, &["--identity-file", &wrong], "encrypted to another key")?;
        restore(&url, &["--identity-file", &key, "--sha256", &"0".repeat(64)], "its SHA-256 is")?;
        self.server.request("PUT", "/truncated", &stored[..stored.len() - 1])?;
        stored[70_000] ^= 1;
        self.server.request("PUT", "/damaged", &stored)?;
        for url in ["s3://backups/truncated", "s3://backups/damaged"] {
            restore(url, &["--identity-file", &key], "damaged or truncated")?;
        }
        ensure!(!fs::exists(&data)?, "a failed restore left a directory");
        self.shell.text(&[
            "restore",
            "--copy",
            &url,
            "--data-dir",
            &data,
            "--identity-file",
            &key,
            "--sha256",
            &sha256,
        ])?;

        // Without a URL, `list` is the name of a file.
        let mut backup = self.shell.command(&["backup", "list", "--recipient", &public]);
        let output = backup.current_dir(self.server.scratch.path()).output()?;
        ensure!(output.status.success(), "{output:?}");
        self.age("age", &["--decrypt", "-i", &key, "-o", "plain", &file])?;
        self.shell.text(&["backup", "verify", &self.path("plain")])?;
        self.age("age", &["-r", public.trim(), "-o", "again.age", "plain"])?;
        self.shell.text(&["backup", "verify", &self.path("again.age"), "--identity-file", &key]).map(drop)
    }

    fn access(&self) -> Result<()> {
        let write = ["backup", "s3://backups/access/"];
        let list = ["backup", "list", "s3://backups/secret/"];
        let wrong = self.with("AWS_SECRET_ACCESS_KEY", "wrong");
        rejects(&wrong, DENIED, &write, "cannot access the bucket: 403 Forbidden: SignatureDoesNotMatch")?;
        rejects(&wrong, DENIED, &list, "SignatureDoesNotMatch")?;
        rejects(&wrong, DENIED, &["backup", "verify", "s3://backups/damaged"], "SignatureDoesNotMatch")?;
        let anonymous = self.with("AWS_ACCESS_KEY_ID", "").with_env("AWS_SECRET_ACCESS_KEY", "");
        rejects(&anonymous, DENIED, &write, "no credentials from the instance metadata service")?;
        rejects(
            &anonymous.with_env("AWS_EC2_METADATA_DISABLED", "true"),
            DENIED,
            &write,
            "no credentials; set",
        )?;
        let with_password = format!("http://user:{SECRET}@{}", self.server.http());
        rejects(&self.with("AWS_ENDPOINT_URL", &with_password), USAGE, &write, "AWS_ENDPOINT_URL must be")?;
        rejects(&self.shell, NOT_FOUND, &["backup", "list", "s3://missing"], "NoSuchBucket")?;
        rejects(&self.shell, NOT_FOUND, &["backup", "verify", "s3://backups/missing"], "does not exist")?;
        rejects(&self.shell, NOT_FOUND, &["backup", "list", "s3://backups/access/"], "there are no backups")?;

        let tls = self.with("AWS_ENDPOINT_URL", &format!("https://{}", self.server.https()));
        rejects(&tls, UNAVAILABLE, &list, "invalid peer certificate")?;
        let without_roots = tls.with_env("SSL_CERT_FILE", "/dev/null").with_env("SSL_CERT_DIR", "");
        without_roots.with_env("AWS_CA_BUNDLE", &self.path("ca.pem")).text(&write).map(drop)
    }

    fn retention(&self) -> Result<()> {
        let folder = "s3://backups/kept/";
        // A backup of a cluster that was lost, and an object that is not a backup.
        let lost = "kept/20200101T000000Z-00000000000001-1.backup";
        for path in [lost, "kept/notes"] {
            self.server.request("PUT", &format!("/{path}"), b"text")?;
        }
        let mut urls = vec![format!("s3://backups/{lost}")];
        for _ in 0..3 {
            self.put("counter", 1)?;
            urls.push(self.back_up(&[folder, "--keep", "2"])?);
        }
        urls.remove(1);
        ensure!(self.list(folder)? == urls, "{:?}", self.list(folder));
        self.server.request("GET", "/kept/notes", &[])?;

        self.put("counter", 1)?;
        let output = self.with("AWS_ACCESS_KEY_ID", "writer").run(&["backup", folder, "--keep", "1"])?;
        let is_explained = String::from_utf8_lossy(&output.stderr).contains("cannot delete old backups");
        ensure!(
            output.status.code() == Some(DENIED) && is_explained && output.stdout.starts_with(b"url "),
            "{output:?}"
        );
        ensure!(self.list(folder)?.len() == 4, "the new backup counts");
        rejects(&self.shell, USAGE, &["backup", "s3://backups/kept", "--keep", "1"], "ends with a slash")
    }

    /// Uses a backup of two parts.
    /// Backups of two parts, in stores that lack or require a feature of Amazon S3.
    async fn dialects(&self) -> Result<()> {
        let needs_checksums: fn(&str) -> bool =
            |head| head.starts_with("put ") && !head.contains("\nx-amz-checksum-sha256:");
        let has_only_basics = |head: &str| {
            ["\nx-amz-checksum-", "?delete", "\nif-none-match:"].iter().any(|text| head.contains(text))
        };
        let args = ["backup", "s3://backups/dialects/", "--keep", "1"];
        for is_rejected in [needs_checksums, has_only_basics] {
            self.put("app/changed", 1)?;
            let (url, _proxy) = strict_proxy(self.server.http(), is_rejected).await?;
            self.with("AWS_ENDPOINT_URL", &url).text(&args)?;
            ensure!(self.list(args[1])?.len() == 1, "an old backup was kept");
        }
        let (url, _proxy) = strict_proxy(self.server.http(), |head| head.starts_with("put ")).await?;
        rejects(&self.with("AWS_ENDPOINT_URL", &url), FAILED, &args, "400 Bad Request")?;
        let uploads = String::from_utf8(self.server.request("GET", "?uploads=", &[])?)?;
        ensure!(!uploads.contains("<Upload>"), "parts were left: {uploads}");
        Ok(())
    }

    /// Another backup is written after the last check for the object, and before the upload is completed.
    async fn race(&self) -> Result<()> {
        let args = ["backup", "s3://backups/raced"];
        let rival = self.shell.clone();
        let (send, summaries) = std::sync::mpsc::channel();
        let overtake = move |head: &str| {
            if head.starts_with("post ") && head.contains("uploadid=") {
                let summary =
                    rival.text(&["config", "put", "app/color", "blue"]).and_then(|_| rival.json(&args));
                send.send(summary).expect("the test waits for the backup");
            }
            false
        };
        let (url, _proxy) = strict_proxy(self.server.http(), overtake).await?;
        rejects(&self.with("AWS_ENDPOINT_URL", &url), CONFLICT, &args, "use --force")?;
        let stored = hex::encode(Sha256::digest(self.server.request("GET", "/raced", &[])?));
        ensure!(summaries.try_recv()??["sha256"] == stored, "the earlier backup was replaced");
        Ok(())
    }

    async fn interruptions(&self) -> Result<()> {
        let named = "s3://backups/named";
        let folder = "s3://backups/kept/";
        self.back_up(&[named])?;
        let before = (self.server.request("GET", "/named", &[])?, self.list(folder)?);
        for number in 0..9 {
            self.put(&format!("large/{number}"), MIB)?;
        }
        rejects(&self.shell, CONFLICT, &["backup", named], "use --force")?;
        let replace = ["backup", named, "--force"];
        let prune = ["backup", folder, "--keep", "1"];
        let node = self.cluster.endpoints()[0].trim_start_matches("http://").parse()?;
        let (url, _proxy) = proxy(node, Fault::None, Fault::Close(8 * MIB + MIB / 2)).await?;
        rejects(&self.with("HOLDFAST_ENDPOINT", &url), UNAVAILABLE, &replace, "the transfer failed")?;
        let (url, _proxy) = proxy(self.server.http(), Fault::Close(MIB), Fault::None).await?;
        rejects(
            &self.with("AWS_ENDPOINT_URL", &url),
            UNAVAILABLE,
            &prune,
            "the object store is unreachable",
        )?;
        let (url, _proxy) = proxy(self.server.http(), Fault::None, Fault::FlipBit(MIB)).await?;
        rejects(
            &self.with("AWS_ENDPOINT_URL", &url),
            FAILED,
            &prune,
            "differs from the data written; it was deleted",
        )?;
        ensure!(
            (self.server.request("GET", "/named", &[])?, self.list(folder)?) == before,
            "a backup changed"
        );
        let uploads = String::from_utf8(self.server.request("GET", "?uploads=", &[])?)?;
        ensure!(!uploads.contains("<Upload>"), "parts were left: {uploads}");

        let revision = self.shell.json(&replace)?["revision"].as_u64().context("a revision")?;
        let binary = self.server.wrap(&Binary::locate()?)?;
        let restored = RestoredCluster::with(binary, named.as_ref(), None).await?;
        let keys = |shell: &Shell| anyhow::Ok(shell.json(&["config", "list"])?["items"].take());
        let old = keys(&self.shell)?;
        let new = keys(&Shell::at(&restored.endpoints(0))?)?;
        ensure!(old == new && old.as_array().map(Vec::len) == Some(12), "{old} became {new}");
        let written = Shell::at(&restored.endpoints(0))?.json(&["config", "put", "app/color", "red"])?;
        ensure!(Some(revision) < written["mod_revision"].as_u64(), "{written}");
        Ok(())
    }
}
