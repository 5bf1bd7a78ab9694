//! The flags of `holdfast serve` and their environment variables.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::{AccessArgs, BootstrapArgs, EtcdArgs, RaftArgs, StandbyArgs, TlsArgs, ZookeeperArgs};

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The flags of `holdfast serve`.
#[derive(Debug, Clone, Args)]
pub struct ServeArgs {
    /// Name of this node, such as the pod name: up to 253 letters, digits, '.', '-', '_' and
    /// ':'. It is stored in the data directory at the first start and must stay the same
    /// afterwards [default: the hostname]
    #[arg(long, env = "HOLDFAST_NAME")]
    pub name: Option<String>,
    /// Directory for the node's identity, Raft log and state. Each node needs its own, on
    /// persistent storage [default: ./holdfast-data]
    #[arg(long, env = "HOLDFAST_DATA_DIR", value_name = "PATH")]
    pub data_dir: Option<PathBuf>,
    /// Listen address of the REST API. A wildcard address such as 0.0.0.0, in this or any other
    /// address flag, requires --advertise-host [default: 127.0.0.1:7700]
    #[arg(long, env = "HOLDFAST_API_ADDR", value_name = "HOST:PORT")]
    pub api_addr: Option<String>,
    /// Listen address for Raft traffic between nodes. Every other member must be able to reach
    /// it [default: 127.0.0.1:7701]
    #[arg(long, env = "HOLDFAST_PEER_ADDR", value_name = "HOST:PORT")]
    pub peer_addr: Option<String>,
    /// Listen address for gossip (UDP and TCP), by which nodes exchange health information. A
    /// non-loopback address requires --gossip-key-file; without a key the node logs a warning
    /// and runs without gossip [default: 127.0.0.1:7702]
    #[arg(long, env = "HOLDFAST_GOSSIP_ADDR", value_name = "HOST:PORT")]
    pub gossip_addr: Option<String>,
    /// Gossip seed addresses, in addition to the cluster members. A DNS name may resolve to
    /// several nodes and is resolved again periodically
    #[arg(long, env = "HOLDFAST_GOSSIP_SEEDS", value_name = "HOST:PORT[,HOST:PORT]", value_delimiter = ',')]
    pub gossip_seeds: Option<Vec<String>>,
    /// File with the keys that encrypt and authenticate gossip, the same on all nodes. Same
    /// format as --peer-key-file, but use different keys. Reloaded when it changes
    #[arg(long, env = "HOLDFAST_GOSSIP_KEY_FILE", value_name = "PATH")]
    pub gossip_key_file: Option<PathBuf>,
    /// Listen address for health checks and Prometheus metrics, over plain HTTP
    /// [default: 127.0.0.1:7703]
    #[arg(long, env = "HOLDFAST_OPS_ADDR", value_name = "HOST:PORT")]
    pub ops_addr: Option<String>,
    /// Hostname or IP address at which other nodes reach this one. Set it when listening on a
    /// wildcard address. Prefer a stable DNS name: after a change, a member needs
    /// `holdfast cluster set-address` [default: the host of each listen address]
    #[arg(long, env = "HOLDFAST_ADVERTISE_HOST", value_name = "HOST")]
    pub advertise_host: Option<String>,
    /// Expected cluster ID. The node exits with code 12 if its data directory belongs to a
    /// different cluster. Set it to guard against mounting the wrong volume
    #[arg(long, env = "HOLDFAST_CLUSTER_ID", value_name = "ID")]
    pub cluster_id: Option<String>,
    /// File with the shared key that authenticates connections between nodes, the same on all
    /// nodes. It does not encrypt them; see --access. A key is 32 bytes in base64
    /// (`openssl rand -base64 32`). For rotation the file may hold up to three keys, one per
    /// line: the first is used, all are accepted. Reloaded when it changes
    #[arg(long, env = "HOLDFAST_PEER_KEY_FILE", value_name = "PATH")]
    pub peer_key_file: Option<PathBuf>,
    /// Whether this node also connects with nodes that have no peer key, so that a running cluster
    /// can get its key without losing the quorum. The key protects nothing until all nodes have been
    /// restarted without this flag [default: false]
    #[arg(long, env = "HOLDFAST_PEER_KEY_OPTIONAL", value_name = "BOOL")]
    pub peer_key_optional: Option<bool>,
    /// File with admin tokens, one per line, each of 16 to 256 visible characters. When set,
    /// cluster changes, backups, forced releases and deleting history require one of the tokens.
    /// Reloaded when it changes
    #[arg(long, env = "HOLDFAST_ADMIN_TOKEN_FILE", value_name = "PATH")]
    pub admin_token_file: Option<PathBuf>,
    /// File with the keys that encrypt the stored data, the same on all nodes and outside the data
    /// directory. Same format as --peer-key-file, but use different keys. Once all members have
    /// the same first key, the cluster encrypts its data with it, permanently: without the key,
    /// the data is lost. Reloaded when it changes; see `holdfast cluster encryption`
    #[arg(long, env = "HOLDFAST_ENCRYPTION_KEY_FILE", value_name = "PATH")]
    pub encryption_key_file: Option<PathBuf>,
    /// Whether the API port serves the web console at /console/ [default: true]
    #[arg(long, env = "HOLDFAST_CONSOLE", value_name = "BOOL")]
    pub console: Option<bool>,
    /// YAML configuration file. Its keys are the flag names, and unknown keys are rejected.
    /// The path of a *-file key may be relative to it. Flags and environment variables take
    /// precedence
    #[arg(long, env = "HOLDFAST_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Log level: error, warn, info, debug or trace, or a filter such as info,holdfast=debug.
    /// Logs go to standard error [default: info]
    #[arg(long, env = "HOLDFAST_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Log format. Use json for a log collector [default: text]
    #[arg(long, env = "HOLDFAST_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
    /// Interval between history compactions while this node is the leader, in milliseconds (100
    /// to 86400000). Lower it to enforce the retention limits more promptly [default: 60000]
    #[arg(long, env = "HOLDFAST_COMPACTION_PERIOD_MS", value_name = "MS")]
    pub compaction_period_ms: Option<u64>,
    /// Maximum number of concurrent watch streams on this node; further ones fail with
    /// `overloaded`. Each stream uses one connection, so raise the open file limit along with
    /// it [default: 10000]
    #[arg(long, env = "HOLDFAST_STREAMS_MAX", value_name = "N")]
    pub streams_max: Option<usize>,
    /// Total rate at which this node sends snapshots to new or lagging members, in megabytes
    /// per second (1 to 100000). Raise it for faster joins; lower it if transfers slow down
    /// client requests. A transfer exceeds it once the log that is kept for the member is half full
    /// [default: 100]
    #[arg(long, env = "HOLDFAST_SNAPSHOT_MB_PER_S", value_name = "MB")]
    pub snapshot_mb_per_s: Option<u64>,
    /// Size of the disk reserve, in bytes (at least 1048576). The node sets this space aside
    /// and uses it when the disk is full, so that reads, keepalives, releases, deletes, expiry
    /// and compaction keep working. Raise it for more time to react to a full disk
    /// [default: 5% of the disk, at least 32 MiB and at most 1 GiB]
    #[arg(long, env = "HOLDFAST_DISK_RESERVE_BYTES", value_name = "BYTES")]
    pub disk_reserve_bytes: Option<u64>,
    /// Highest cluster level at which this node starts a new cluster, so that the cluster can go back
    /// to the previous release. At least 6. `holdfast cluster raise-level` can still go higher
    /// [default: no limit]
    #[arg(long, env = "HOLDFAST_MAX_CLUSTER_LEVEL", value_name = "LEVEL")]
    pub max_cluster_level: Option<u32>,
    /// The access mode and TLS.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// ServiceAccount tokens and the audit log.
    #[command(flatten)]
    pub access: AccessArgs,
    /// The etcd API.
    #[command(flatten)]
    pub etcd: EtcdArgs,
    /// The ZooKeeper API.
    #[command(flatten)]
    pub zookeeper: ZookeeperArgs,
    /// Following another cluster.
    #[command(flatten)]
    pub standby: StandbyArgs,
    /// Raft timing, for slow disks and networks.
    #[command(flatten)]
    pub raft: RaftArgs,
    /// Retention and queue limits, read when this node bootstraps a cluster.
    #[command(flatten)]
    pub bootstrap: BootstrapArgs,
}
