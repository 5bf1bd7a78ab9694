//! The manual's examples behind a real nginx that compresses, caches and publishes the API under a sub-path.

use std::fs::File;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, Polled, PortReservation, Scratch, Shell, poll};
use serde_json::Value;

use super::dev::{curl_lines, run_tour};
use super::readme::{BackgroundProcess, GETTING_STARTED, cli_tour, page, readme_tour};

/// Timeout for the start of nginx on a loaded machine.
const START_TIMEOUT: Duration = Duration::from_secs(30);

struct Nginx {
    /// The endpoint of the `location` block in the manual.
    documented: String,
    /// The endpoint of a bare `proxy_pass`, which decodes and normalizes the path.
    bare: String,
    _process: BackgroundProcess,
    _scratch: Scratch,
}

impl Nginx {
    async fn start(node: &str) -> Result<Self> {
        let manual = page("docs/reference/api.md")?;
        let block = manual.split("```nginx\n").nth(1).and_then(|rest| rest.split("```").next());
        let block = block.context("the manual has an nginx block")?.replace("http://127.0.0.1:7700", node);
        let scratch = Scratch::new()?;
        let address = PortReservation::take(1)?.release()?[0];
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|module| format!("{module}_temp_path {module};"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
            http {{
                access_log off; {temporary}
                gzip on; gzip_types *; gzip_min_length 1; gzip_proxied any;
                proxy_cache_path cache keys_zone=all:1m; proxy_cache all; proxy_cache_valid any 10m;
                add_header X-Cache $upstream_cache_status always;
                server {{ listen {address}; {block} location /bare/ {{ proxy_pass {node}/; }} }}
            }}"
        );
        std::fs::write(scratch.path().join("nginx.conf"), config)?;
        let log = scratch.path().join("log");
        let path = std::env::var("PATH")?;
        let home = std::env::var("HOME")?;
        let process = Command::new("nginx")
            .env("PATH", format!("{path}:/usr/sbin:{home}/.cache/holdfast/nginx"))
            .args(["-c", "nginx.conf", "-p"])
            .arg(scratch.path())
            .stdin(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn();
        let process =
            BackgroundProcess(process.context("run nginx, which .ci/tools/get-test-tools provides")?);
        poll("nginx to listen", START_TIMEOUT, async || match TcpStream::connect(address) {
            Ok(_) => Polled::Ready(()),
            Err(_) => Polled::NotYet(std::fs::read_to_string(&log).unwrap_or_default()),
        })
        .await?;
        let documented = format!("http://{address}/holdfast");
        let bare = format!("http://{address}/bare");
        Ok(Self { documented, bare, _process: process, _scratch: scratch })
    }
}

struct CurlResponse {
    head: String,
    body: String,
}

impl CurlResponse {
    fn header(&self, name: &str) -> &str {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }

    fn json(&self) -> Result<Value> {
        serde_json::from_str(&self.body).with_context(|| self.body.clone())
    }
}

/// Runs curl with gzip enabled, and fails unless the response has this status.
fn curl(status: u16, args: &[&str]) -> Result<CurlResponse> {
    let options =
        ["-sSi", "--compressed", "--path-as-is", "--noproxy", "*", "--max-time", "30", "-H", "Expect:"];
    let output = Command::new("curl").args(options).args(args).output().context("run curl")?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{args:?}: {output:?}");
    let (head, body) = text.split_once("\r\n\r\n").context("a complete head")?;
    Ok(CurlResponse { head: head.to_owned(), body: body.to_owned() })
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_manual_works_behind_nginx() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    let follower = &cluster.endpoints()[1 - cluster.wait_leader().await?];
    let nginx = Nginx::start(follower).await?;

    readme_tour(&nginx.documented)?;
    cli_tour(&nginx.documented).await?;
    let lines = ["7700", "7710", "7720"].iter().fold(page(GETTING_STARTED)?, |text, port| {
        text.replace(&format!("http://127.0.0.1:{port}"), &nginx.documented)
    });
    run_tour(&curl_lines(&lines.replace("curl -sS", "curl --compressed -sS")), false)?;

    for (index, endpoint) in [&nginx.documented, &nginx.bare].into_iter().enumerate() {
        compare_and_swap(&format!("{endpoint}/v1/namespaces/default/config/swapped/{index}"))?;
        names_reach_their_own_lock(endpoint, follower, *endpoint == nginx.bare)?;
    }
    documented_block_preserves_requests_and_links(&nginx.documented)
}

/// No read comes from the cache, and the weak tag of a compressed response works as a condition.
fn compare_and_swap(key: &str) -> Result<()> {
    curl(404, &[key])?;
    curl(201, &["-XPUT", "--json", "1", key])?;
    let read = curl(200, &[key])?;
    ensure!(
        read.header("Content-Encoding") == "gzip" && read.header("ETag").starts_with("W/"),
        "{}",
        read.head
    );
    let condition = format!("If-Match: {}", read.header("ETag"));
    curl(200, &["-XPUT", "--json", "2", "-H", &condition, key])?;
    curl(412, &["-XPUT", "--json", "3", "-H", &condition, key])?;
    let read = curl(200, &[key])?;
    ensure!((read.body.as_str(), read.header("X-Cache")) == ("2", "MISS"), "{}: {}", read.head, read.body);
    Ok(())
}

fn names_reach_their_own_lock(endpoint: &str, node: &str, decodes: bool) -> Result<()> {
    let proxied = Shell::at(&[endpoint.to_owned()])?;
    let direct = Shell::at(&[node.to_owned()])?;
    // Decoded, the last two are also the paths of a claim and of an event stream of the lock `jobs`.
    for name in ["jobs/nightly", "jobs/claims/a", "jobs/events"] {
        let token = proxied.text(&["lock", "run", name, "--", "printenv", "HOLDFAST_FENCING_TOKEN"])?;
        for shell in [&proxied, &direct] {
            let lock = shell.json(&["lock", "get", name])?;
            ensure!(lock["name"] == name && lock["last_token"] == token.trim().parse::<u64>()?, "{lock}");
        }
    }
    for (kind, claims) in [("locks", "claims"), ("elections", "candidates")] {
        let place = format!("/v1/namespaces/default/{kind}/team%2Fa");
        let url = format!("{endpoint}{place}/{claims}");
        let post = ["--json", r#"{"ttl_ms":60000}"#, url.as_str()];
        // A proxy that decodes the name needs the header, and the documented block does not.
        let header =
            |path: &str| if decodes { format!("Holdfast-Path: {path}") } else { "Holdfast-Path:".to_owned() };
        if decodes {
            curl(404, &post)?;
        }
        let sent = header(&format!("{place}/{claims}"));
        let held = curl(201, &[&post[..], &["-H", sent.as_str()][..]].concat())?.json()?;
        let claim = format!("{place}/{claims}/{}", held["claim"].as_str().context("a claim id")?);
        ensure!(curl(200, &[&format!("{node}{claim}")])?.json()?["state"] == "held");
        curl(204, &["-XDELETE", "-H", &header(&claim), &format!("{endpoint}{claim}")])?;
    }
    Ok(())
}

fn documented_block_preserves_requests_and_links(endpoint: &str) -> Result<()> {
    let origin = endpoint.trim_end_matches("/holdfast");
    let namespace = format!("{endpoint}/v1/namespaces/default");
    let key = format!("{namespace}/config/a%20%3F%25%C3%A9");
    let scratch = Scratch::new()?;
    let large = scratch.path().join("txn.json");
    let put = serde_json::json!({ "put": { "key": "a ?%é", "value": "x".repeat(1 << 20) } });
    std::fs::write(&large, serde_json::json!({ "success": [put] }).to_string())?;
    curl(200, &["--json", &format!("@{}", large.display()), &format!("{namespace}/txn")])?;
    let tag = curl(200, &[&key])?.header("ETag").to_owned();
    curl(304, &["-H", &format!("If-None-Match: {tag}"), &key])?;
    curl(412, &["-H", "If-Match: \"1\"", &key])?;
    for path in ["%2Fconfig%2Fapp%2Fcolor", "/config/x/../app/color", "/config/app//color"] {
        curl(400, &["-XDELETE", &format!("{namespace}{path}")])?;
    }

    let created = curl(201, &["-XPOST", &format!("{endpoint}/v1/sessions")])?;
    curl(204, &["-XDELETE", &format!("{origin}{}", created.header("Location"))])?;
    let problem = curl(415, &["-XPUT", "-H", "Content-Type: text/xml", "-d", "{}", &namespace])?.json()?;
    curl(200, &[&format!("{origin}{}", problem["type"].as_str().context("a type")?)])?;
    ensure!(problem["hint"].as_str().is_some_and(|hint| hint.contains(&namespace)), "{problem}");
    for page in ["docs", "errors"] {
        let followed = curl(308, &["-L", &format!("{endpoint}/{page}")])?;
        ensure!(followed.body.starts_with("HTTP/1.1 200 "), "{}: {}", followed.head, followed.body);
    }
    Ok(())
}
