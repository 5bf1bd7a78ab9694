//! The banner that `dev` prints once its cluster is serving: the addresses, the data directory, and example
//! requests.
//!
//! Every request is one self-contained `curl` line that works in any shell, and works again when the whole
//! list is repeated. So no line may depend on an id that an earlier run has used, or on a variable from
//! another line.

use std::fmt::Write;
use std::path::Path;

use holdfast_api::path;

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
    /// Its name.
    pub(super) name: String,
    /// The base URL of its API.
    pub(super) api: String,
    /// The base URL of its health checks and metrics.
    pub(super) ops: String,
    /// Whether it is the leader.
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

/// Returns the banner. There must be at least one node.
pub(super) fn banner(cluster_id: &str, nodes: &[BannerNode], data: DataLocation<'_>) -> String {
    let leader = nodes.iter().find(|node| node.is_leader).map_or("no node", |node| node.name.as_str());
    let version = env!("CARGO_PKG_VERSION");
    let count =
        if nodes.len() == 1 { "1 node running".to_owned() } else { format!("{} nodes running", nodes.len()) };
    let mut text = format!("Holdfast {version}: {count}, {leader} is the leader.\n\n");
    for BannerNode { name, api, ops, is_leader } in nodes {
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
    let _ = write!(
        text,
        "\n  cluster  {cluster_id}\n  data     {kept}\n\n\
         Trusted network only: there is no access control, so any client has full access.\n\n\
         Try it from another terminal. Each command prints the response body and status code.\n\n"
    );
    for ExampleRequest { why, line } in requests(nodes) {
        let _ = writeln!(text, "# {why}\n{line}");
    }
    text.push_str("\nCtrl-C stops all nodes.");
    text
}

struct ExampleRequest {
    why: String,
    line: String,
}

/// Returns the example requests, spread over the nodes.
fn requests(nodes: &[BannerNode]) -> Vec<ExampleRequest> {
    let at = |index: usize| nodes[index % nodes.len()].api.as_str();
    let elsewhere = if nodes.len() == 1 { "" } else { " through another node" };
    let (lock, key) = (path::lock(NAMESPACE, LOCK), path::config_key(NAMESPACE, KEY));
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

#[cfg(test)]
mod tests {
    use super::{BannerNode, DataLocation, banner};
    use std::path::Path;

    fn banner_nodes(count: u16) -> Vec<BannerNode> {
        let node = |index: u16| BannerNode {
            name: format!("n{}", index + 1),
            api: format!("http://127.0.0.1:{}", 7700 + 10 * index),
            ops: format!("http://127.0.0.1:{}", 7703 + 10 * index),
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
        let temporary = banner("c1", &banner_nodes(1), DataLocation::Temporary(Path::new("/t")));
        assert!(temporary.contains("1 node running") && temporary.contains("/t (temporary"), "{temporary}");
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
