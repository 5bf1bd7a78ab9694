//! A real S3 server on loopback, SeaweedFS, and proxies that damage connections or reject requests.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_runtime::pki::{CertificateSpec, create_ca, issue};
use holdfast_tests::harness::{Binary, Polled, PortReservation, Scratch, Shell, in_checkout, poll_every};
use jiff::Timestamp;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The secret key of every user. `user` may do everything in a bucket, and `writer` cannot list one.
pub(super) const SECRET: &str = "the-secret-of-the-tests";

/// Runs a script of `.ci` that installs a program, and returns the path that it prints.
pub(super) fn installed(script: &str) -> Result<PathBuf> {
    let output = Command::new(in_checkout(".ci/tools").join(script)).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().into())
}

/// A server with the bucket `backups`.
pub(super) struct S3Server {
    process: Child,
    addresses: Vec<SocketAddr>,
    pub(super) scratch: Scratch,
}

impl S3Server {
    pub(super) async fn start() -> Result<Self> {
        let scratch = Scratch::new()?;
        let hour = Duration::from_secs(3600);
        let ca = create_ca("store", Timestamp::now(), hour)?;
        let pair = issue(&ca, &CertificateSpec::node(&["127.0.0.1"], Timestamp::now(), hour))?;
        let users =
            [("admin", &["Admin"][..]), ("user", &["Read", "Write", "List"]), ("writer", &["Read", "Write"])];
        let users = users.map(|(name, actions)| {
            json!({"name": name, "credentials": [{"accessKey": name, "secretKey": SECRET}], "actions": actions})
        });
        let users = json!({"identities": users}).to_string();
        for (name, text) in [
            ("ca.pem", ca.certificate),
            ("cert.pem", pair.certificate),
            ("key.pem", pair.key),
            ("users.json", users),
        ] {
            fs::write(scratch.path().join(name), text)?;
        }
        let ports = "s3.port s3.port.https s3.port.grpc master.port master.port.grpc volume.port volume.port.grpc \
                     filer.port filer.port.grpc";
        let mut command = Command::new(installed("get-seaweedfs")?);
        let addresses = PortReservation::take(ports.split(' ').count())?.release()?;
        let flags = "server -dir=. -ip=127.0.0.1 -master.telemetry=false -master.peers=none -volume.minFreeSpace=0 -s3 \
                     -s3.config=users.json -s3.cert.file=cert.pem -s3.key.file=key.pem -s3.port.iceberg=0 \
                     -s3.localSocket=s3.sock -filer.localSocket=filer.sock";
        command.args(flags.split(' '));
        command.args(
            ports.split(' ').zip(&addresses).map(|(flag, address)| format!("-{flag}={}", address.port())),
        );
        command
            .env_clear()
            .env("HOME", scratch.path())
            .env("TMPDIR", scratch.path())
            .current_dir(scratch.path());
        let log = fs::File::create(scratch.path().join("log"))?;
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?;
        let server = Self { process, addresses, scratch };
        let ready =
            poll_every(Duration::from_millis(200), "the S3 server", Duration::from_secs(90), async || {
                server
                    .request("PUT", "", &[])
                    .map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready)
            });
        ready
            .await
            .with_context(|| fs::read_to_string(server.scratch.path().join("log")).unwrap_or_default())?;
        Ok(server)
    }

    pub(super) fn http(&self) -> SocketAddr {
        self.addresses[0]
    }

    pub(super) fn https(&self) -> SocketAddr {
        self.addresses[1]
    }

    /// The variables that select this server. No inherited variable, proxy or metadata service can take its place.
    fn variables(&self) -> Vec<(String, String)> {
        let inherited = std::env::vars().filter(|(name, _)| name.starts_with("AWS_"));
        // A Secret that was made with `echo` ends with a newline.
        let url = format!("http://{}", self.http());
        let secret = format!("{SECRET}\n");
        let own = [
            ("NO_PROXY", "127.0.0.1"),
            ("AWS_ENDPOINT_URL", &url),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url),
            ("AWS_ACCESS_KEY_ID", "user"),
            ("AWS_SECRET_ACCESS_KEY", &secret),
        ];
        let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
        inherited.map(|(name, _)| (name, String::new())).chain(own).collect()
    }

    /// Makes a shell use this server.
    pub(super) fn configure(&self, shell: Shell) -> Shell {
        self.variables().iter().fold(shell, |shell, (name, value)| shell.with_env(name, value))
    }

    /// Makes a binary use this server.
    pub(super) fn wrap(&self, binary: &Binary) -> Result<Binary> {
        let exports: Vec<_> =
            self.variables().iter().map(|(name, value)| format!("export {name}='{value}'")).collect();
        binary.prepared(self.scratch.path(), &exports.join("\n"))
    }

    /// Sends a request for `path` in the bucket with curl, and returns the body of the response.
    pub(super) fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<Vec<u8>> {
        fs::write(self.scratch.path().join("body"), body)?;
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--fail-with-body",
            "--noproxy",
            "*",
            "-X",
            method,
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
        ]);
        curl.args(["-u", &format!("admin:{SECRET}"), "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        curl.args(["-H", "content-type: application/octet-stream", "--data-binary", "@body"]);
        let output = curl
            .arg(format!("http://{}/backups{path}", self.http()))
            .current_dir(self.scratch.path())
            .output()?;
        ensure!(output.status.success(), "{method} {path}: {output:?}");
        Ok(output.stdout)
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // Either fails only if the process has ended.
        let _ = (self.process.kill(), self.process.wait());
        // These sockets are always in /tmp.
        for (part, at) in [("s3", 2), ("master", 4), ("volume", 6), ("filer", 8)] {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", self.addresses[at].port()));
        }
    }
}

/// A fault at an offset of each connection.
#[derive(Clone, Copy)]
pub(super) enum Fault {
    None,
    Close(usize),
    FlipBit(usize),
}

/// Starts a proxy with a fault for each direction. Returns its URL, and its task, which ends when it is dropped.
pub(super) async fn proxy(to: SocketAddr, request: Fault, response: Fault) -> Result<(String, JoinSet<()>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut task = JoinSet::new();
    let url = format!("http://{}", listener.local_addr()?);
    task.spawn(async move {
        let mut connections = JoinSet::new();
        while let (Ok((mut near, _)), Ok(mut far)) = (listener.accept().await, TcpStream::connect(to).await) {
            connections.spawn(async move {
                let (near_in, near_out) = near.split();
                let (far_in, far_out) = far.split();
                tokio::select! {
                    _ = forward(near_in, far_out, request) => {}
                    _ = forward(far_in, near_out, response) => {}
                }
            });
        }
    });
    Ok((url, task))
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    fault: Fault,
) -> Result<()> {
    let mut buffer = vec![0; 1 << 16];
    let mut offset = 0;
    loop {
        let count = from.read(&mut buffer).await?;
        match fault {
            _ if count == 0 => return Ok(()),
            Fault::Close(at) if at < offset + count => return Ok(()),
            Fault::FlipBit(at) if (offset..offset + count).contains(&at) => buffer[at - offset] ^= 1,
            Fault::None | Fault::Close(_) | Fault::FlipBit(_) => {}
        }
        to.write_all(&buffer[..count]).await?;
        offset += count;
    }
}

/// Starts a proxy that responds with 400 to each request whose head, in lower case, `is_rejected`.
pub(super) async fn strict_proxy(
    to: SocketAddr,
    is_rejected: impl Fn(&str) -> bool + Clone + Send + 'static,
) -> Result<(String, JoinSet<()>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut task = JoinSet::new();
    let url = format!("http://{}", listener.local_addr()?);
    task.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((near, _)) = listener.accept().await {
            connections.spawn(serve_strictly(near, to, is_rejected.clone()));
        }
    });
    Ok((url, task))
}

/// Serves one request.
async fn serve_strictly(near: TcpStream, to: SocketAddr, is_rejected: impl Fn(&str) -> bool) -> Result<()> {
    let mut near = BufReader::new(near);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(near.read_line(&mut head).await? > 0);
    }
    let lower = head.to_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    let is_rejected = is_rejected(&lower);
    // Some stores reject a part by its headers, and close the connection while it is being sent.
    if is_rejected && lower.starts_with("put ") && !lower.contains("\nx-amz-checksum-") {
        return Ok(());
    }
    near.read_exact(&mut body).await?;
    if is_rejected {
        near.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await?;
        return Ok(());
    }
    let mut far = TcpStream::connect(to).await?;
    far.write_all(&[head.trim_end().as_bytes(), b"\r\nConnection: close\r\n\r\n", &body].concat()).await?;
    tokio::io::copy(&mut far, &mut near).await?;
    Ok(())
}
