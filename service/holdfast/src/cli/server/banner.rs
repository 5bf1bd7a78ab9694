//! The banner that `dev` prints once its cluster is serving: the addresses, the data directory, and example
//! requests.
//!
//! Every command works in any POSIX shell, and works again when the whole list is repeated. So no line may
//! depend on an id that an earlier run has used. In an open cluster each is a self-contained `curl` line.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use holdfast_api::path;
use holdfast_cli::shell_word;
use serde_json::json;

use crate::cli::server::secure_files::SecureFiles;

/// The TTL of the example lock: long enough to try the next requests, and short enough to start over.
const TTL_SECONDS: u64 = 30;
const NAMESPACE: &str = "default";
const LOCK: &str = "nightly";
const KEY: &str = "app/greeting";
/// Every request prints its response body and status.
const CURL: &str = r"curl -sSw ' %{http_code}\n'";

/// One node as the banner shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BannerNode {
    pub(super) name: String,
    /// The base URL of its API.
    pub(super) api: String,
    /// The base URL of its health checks and metrics.
    pub(super) ops: String,
    /// The URL of its etcd API, if it has one.
    pub(super) etcd: Option<String>,
    /// The address of its ZooKeeper API, if it has one.
    pub(super) zookeeper: Option<String>,
    pub(super) is_leader: bool,
}

/// The location of the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DataLocation<'a> {
    /// A directory that is kept.
    Persistent(&'a Path),
    /// A directory that is removed when the command ends.
    Temporary(&'a Path),
}

/// Returns the banner of an open cluster. There must be at least one node.
pub(super) fn banner(cluster_id: &str, nodes: &[BannerNode], data: DataLocation<'_>) -> String {
    let notice = "Trusted network only: there is no access control, so any client has full access.\n\n\
                  Try it from another terminal. Each command prints the response body and status code.";
    format!("{}\n{notice}\n\n{}", overview(cluster_id, nodes, data), tour(&requests(nodes)))
}

/// Returns the addresses and files of a cluster as one line of JSON.
pub(super) fn json(
    cluster_id: &str,
    nodes: &[BannerNode],
    data_dir: &Path,
    files: Option<&SecureFiles>,
) -> String {
    let endpoints: Vec<&str> = nodes.iter().map(|node| node.api.as_str()).collect();
    let addresses = |BannerNode { name, api, ops, etcd, zookeeper, is_leader: _ }: &BannerNode| json!({ "name": name, "api": api, "ops": ops, "etcd": etcd, "zookeeper": zookeeper });
    let text = |path: &Path| path.display().to_string();
    let report = json!({
        "endpoint": endpoints.join(","),
        "cluster_id": cluster_id,
        "nodes": Vec::from_iter(nodes.iter().map(addresses)),
        "data_dir": text(data_dir),
        "ca_file": files.map(|files| text(&files.ca())),
        "admin_token_file": files.map(|files| text(&files.admin_token())),
    });
    report.to_string()
}

/// Returns the banner of a cluster that requires TLS and credentials.
pub(super) fn secure_banner(
    cluster_id: &str,
    nodes: &[BannerNode],
    data: DataLocation<'_>,
    files: &SecureFiles,
) -> String {
    let notice = "Every request needs TLS and a credential. The CA, the admin token and the audit logs are in\n\
                  the folder `secure` of the data directory.\n\n\
                  Try it from another terminal, in this order.";
    format!("{}\n{notice}\n\n{}", overview(cluster_id, nodes, data), tour(&secure_requests(nodes, files)))
}

fn overview(cluster_id: &str, nodes: &[BannerNode], data: DataLocation<'_>) -> String {
    let leader = nodes.iter().find(|node| node.is_leader).map_or("no node", |node| node.name.as_str());
    let version = env!("CARGO_PKG_VERSION");
    let count =
        if nodes.len() == 1 { "1 node running".to_owned() } else { format!("{} nodes running", nodes.len()) };
    let mut text = format!("Holdfast {version}: {count}, {leader} is the leader.\n\n");
    for BannerNode { name, api, ops, is_leader, .. } in nodes {
        let mark = if *is_leader { "  leader" } else { "" };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  {name}  {api}   health and metrics: {ops}{mark}");
    }
    let kept = match data {
        DataLocation::Persistent(path) => {
            format!("{} (persistent: reused on the next start)", path.display())
        }
        DataLocation::Temporary(path) => {
            format!("{} (temporary: removed on exit; use --data-dir to keep data)", path.display())
        }
    };
    let zookeeper: Option<Vec<_>> = nodes.iter().map(|node| node.zookeeper.as_deref()).collect();
    let zookeeper = zookeeper.map(|hosts| format!("  zk       {}\n", hosts.join(","))).unwrap_or_default();
    let etcd: Option<Vec<_>> = nodes.iter().map(|node| node.etcd.as_deref()).collect();
    let etcd = etcd.map(|urls| format!("  etcd     {}\n", urls.join(","))).unwrap_or_default();
    text + &format!(
        "\n  console  {}/console/\n{etcd}{zookeeper}  cluster  {cluster_id}\n  data     {kept}\n",
        nodes[0].api
    )
}

fn tour(requests: &[ExampleRequest]) -> String {
    let steps: String =
        requests.iter().map(|ExampleRequest { why, line }| format!("# {why}\n{line}\n")).collect();
    steps + "\nCtrl-C stops all nodes."
}

struct ExampleRequest {
    why: String,
    line: String,
}

/// Returns the example requests, spread over the nodes.
fn requests(nodes: &[BannerNode]) -> Vec<ExampleRequest> {
    let at = |index: usize| nodes[index % nodes.len()].api.as_str();
    let elsewhere = if nodes.len() == 1 { "" } else { " through another node" };
    let lock = path::lock(NAMESPACE, LOCK);
    let key = path::config_key(NAMESPACE, KEY);
    let claim = format!(r#"--json '{{"ttl_ms":{}}}'"#, TTL_SECONDS * 1_000);
    let request = |why: String, line: String| ExampleRequest { why, line: format!("{CURL} {line}") };
    let holder = format!(r#"$(curl -sS {}{lock} | sed -n 's/.*"claim":"\([^"]*\).*/\1/p')"#, at(0));
    vec![
        request(
            format!("Acquire a lock for {TTL_SECONDS} seconds. The response has its fencing token."),
            format!("{claim} {}{lock}/claims", at(0)),
        ),
        request(
            format!("Try the same lock{elsewhere}: 409, with the current holder."),
            format!("{claim} {}{lock}/claims", at(1)),
        ),
        request(
            "Write a value.".to_owned(),
            format!(r#"-X PUT --json '{{"hello":"world"}}' {}{key}"#, at(0)),
        ),
        request(format!("Read it{elsewhere}."), format!("{}{key}", at(2))),
        request(
            "Release the lock: delete the claim that holds it.".to_owned(),
            format!("-X DELETE {}{lock}/claims/{holder}", at(2)),
        ),
        request("Get the lock: it is free.".to_owned(), format!("{}{lock}", at(1))),
    ]
}

/// Returns the commands that create an identity with a role and use it.
fn secure_requests(nodes: &[BannerNode], files: &SecureFiles) -> Vec<ExampleRequest> {
    let word = |path: &Path| shell_word(&path.to_string_lossy());
    let ca = word(&files.ca());
    let admin = word(&files.admin_token());
    let token = word(&files.path("ci.token"));
    let endpoints = nodes.iter().map(|node| node.api.as_str()).collect::<Vec<_>>().join(",");
    // A program that was not found through PATH here is not found that way in another terminal either.
    let invoked = std::env::args_os().next().map(PathBuf::from).unwrap_or_else(|| "holdfast".into());
    let is_path = invoked.parent().is_some_and(|parent| !parent.as_os_str().is_empty());
    let holdfast = word(&std::env::current_exe().ok().filter(|_| is_path).unwrap_or(invoked));
    let url = format!("{}{}", nodes[0].api, path::config_key(NAMESPACE, KEY));
    // Comments have no quotes or parentheses, because an interactive zsh runs them as commands.
    let steps = [
        (
            "Point the command line at the cluster, with the admin token.",
            format!("export HOLDFAST_ENDPOINT={endpoints} HOLDFAST_CA_FILE={ca} HOLDFAST_TOKEN_FILE={admin}"),
        ),
        (
            "Create a token with the role user.",
            format!("{holdfast} access token create ci --role user > {token}"),
        ),
        ("Show its identity and rights.", format!("{holdfast} --token-file {token} whoami")),
        ("Write a value with it.", format!("{holdfast} --token-file {token} config put {KEY} hello")),
        (
            "Read the value over HTTPS.",
            format!(r#"{CURL} --cacert {ca} --oauth2-bearer "$(cat {token})" {url}"#),
        ),
        ("Read it without a credential: 401.", format!("{CURL} --cacert {ca} {url}")),
    ];
    steps.map(|(why, line)| ExampleRequest { why: why.to_owned(), line }).into()
}

#[cfg(test)]
mod tests {
    use super::{BannerNode, DataLocation, banner};
    use std::path::Path;

    fn banner_nodes(count: u16) -> Vec<BannerNode> {
        let node = |index: u16| BannerNode {
            name: format!("n{}", index + 1),
            api: format!("http://127.0.0.1:{}", 7700 + 10 * index),
            ops: format!("http://127.0.0.1:{}", 7703 + 10 * index),
            zookeeper: None,
            etcd: (count > 1).then(|| format!("http://127.0.0.1:{}", 2379 + 10 * index)),
            is_leader: index == 0,
        };
        (0..count).map(node).collect()
    }

    #[test]
    fn the_banner_names_the_leader_and_the_data_directory() {
        let kept = banner("c1", &banner_nodes(3), DataLocation::Persistent(Path::new("/d")));
        assert!(
            kept.starts_with("Holdfast ") && kept.contains("3 nodes running, n1 is the leader"),
            "{kept}"
        );
        assert!(kept.contains("cluster  c1\n  data     /d (persistent"), "{kept}");
        assert!(kept.contains("console  http://127.0.0.1:7700/console/\n"), "{kept}");
        assert!(kept.contains("etcd     http://127.0.0.1:2379,http://127.0.0.1:2389,"), "{kept}");
        let temporary = banner("c1", &banner_nodes(1), DataLocation::Temporary(Path::new("/t")));
        assert!(temporary.contains("1 node running") && temporary.contains("/t (temporary"), "{temporary}");
        assert!(!temporary.contains("etcd"), "{temporary}");
    }

    #[test]
    fn the_tour_visits_every_node() {
        let text = banner("c1", &banner_nodes(3), DataLocation::Persistent(Path::new("/d")));
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("curl ")).collect();
        assert_eq!(lines.len(), 6);
        for port in ["7700", "7710", "7720"] {
            assert!(lines.iter().any(|line| line.contains(port)), "{port}: {text}");
        }
    }
}
