//! Resolves and validates the settings of one node.

use std::net::{SocketAddr, ToSocketAddrs};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_core::domain::{FLOOR, Level, Settings};
use holdfast_core::{Member, Suffrage};
use holdfast_raft::RaftConfig;
use holdfast_runtime::tls::TlsFiles;

use crate::{
    AccessConfig, EtcdConfig, LogFormat, ServeArgs, StandbyConfig, ZookeeperConfig, bootstrap, file,
};

/// An invalid configuration. The process exits with code 2.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read or parsed.
    #[error("--config {path}: {error}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The position and the cause.
        error: String,
    },
    /// A value is invalid.
    #[error("--{field} {value}: {why}")]
    Invalid {
        /// The flag's name.
        field: &'static str,
        value: String,
        /// The cause.
        why: String,
    },
    /// Other hosts can reach a node that has neither TLS files nor an access mode.
    #[error(
        "--{field} {addr} is not on loopback, and this node has no security settings; create them with `holdfast init`, \
         or give --access open to let any client read and change everything"
    )]
    Exposed {
        /// The flag's name.
        field: &'static str,
        addr: SocketAddr,
    },
}

impl ConfigError {
    pub(crate) fn invalid(field: &'static str, value: impl ToString, why: impl Into<String>) -> Self {
        Self::Invalid { field, value: value.to_string(), why: why.into() }
    }
}

/// The validated settings of one node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The human-readable name of the node.
    pub name: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The cluster that the data directory must belong to, if it belongs to one.
    pub cluster_id: Option<String>,
    /// The listen address of the REST API.
    pub api_addr: SocketAddr,
    /// The listen address for peers.
    pub peer_addr: SocketAddr,
    /// The listen address for gossip, if gossip is enabled.
    pub gossip_addr: SocketAddr,
    /// The listen address for health checks and metrics.
    pub ops_addr: SocketAddr,
    /// The `Host` headers that the API accepts, and the ops port if that is on loopback.
    pub hosts: Hosts,
    /// The advertised address of the REST API.
    pub api_advertised: String,
    /// The advertised peer address.
    pub peer_advertised: String,
    /// The advertised gossip address.
    pub gossip_advertised: String,
    /// The advertised address of the ops port.
    pub ops_advertised: String,
    /// Gossip seeds, as `host:port`.
    pub gossip_seeds: Vec<String>,
    /// The file with the keys that encrypt gossip.
    pub gossip_key_file: Option<PathBuf>,
    /// The file with the keys that authenticate peers.
    pub peer_key_file: Option<PathBuf>,
    /// Whether peers without a key are accepted too.
    pub peer_key_optional: bool,
    /// The file with the admin tokens.
    pub admin_token_file: Option<PathBuf>,
    /// The file with the keys that encrypt the stored data.
    pub encryption_key_file: Option<PathBuf>,
    /// Whether the API port serves the web console.
    pub console: bool,
    /// Whether it is open only because no setting says otherwise.
    pub is_open_by_default: bool,
    /// The TLS files. They are set exactly in the secure modes, which also have peer keys and admin tokens.
    pub tls: Option<TlsFiles>,
    /// The settings of ServiceAccount tokens and the audit log.
    pub access: AccessConfig,
    /// The settings of the etcd API, if it is on.
    pub etcd: Option<EtcdConfig>,
    /// The settings of the ZooKeeper API, if it is on.
    pub zookeeper: Option<ZookeeperConfig>,
    /// The settings of a standby. The data directory decides whether the node still is one.
    pub standby: Option<StandbyConfig>,
    /// Raft timing and snapshot settings.
    pub raft: RaftConfig,
    /// The replicated settings that this node proposes if it bootstraps a cluster.
    pub bootstrap: Settings,
    /// The highest cluster level that this node proposes without an administrator.
    pub level_max: Level,
    /// Interval at which the leader checks whether compaction is due.
    pub compaction_period: Duration,
    /// Maximum number of concurrent watch streams.
    pub streams_max: usize,
    /// Rate limit for sending snapshots.
    pub snapshot_bytes_per_second: NonZeroU64,
    /// The size of the disk reserve; `None` derives it from the disk size.
    pub disk_reserve_bytes: Option<u64>,
    /// The log filter.
    pub log_level: String,
    pub log_format: LogFormat,
}

/// The longest name and host: a DNS name (RFC 1035).
const HOST_BYTES_MAX: usize = 253;
/// Default limit of concurrent watch streams. Each costs a connection and a little memory.
const STREAMS_MAX_DEFAULT: usize = 10_000;
/// A tenth of a fast network, and less than most disks can read beside their other work.
const SNAPSHOT_MB_PER_S_DEFAULT: u64 = 100;
/// Faster than any disk.
const SNAPSHOT_MB_PER_S_MAX: u64 = 100_000;
/// A smaller reserve would be used up before the next free space check.
const DISK_RESERVE_BYTES_MIN: u64 = 1 << 20;
/// More than any disk has: 1 PiB.
const DISK_RESERVE_BYTES_MAX: u64 = 1 << 50;
/// A check costs two reads, and more frequent ones gain nothing.
const COMPACTION_PERIOD_MS_MIN: u64 = 100;
/// The interval at which the leader enforces the retention.
const COMPACTION_PERIOD_MS_DEFAULT: u64 = 60_000;
/// One day. Size limits must not go unenforced for longer.
const COMPACTION_PERIOD_MS_MAX: u64 = 86_400_000;

impl NodeConfig {
    /// Merges flags, environment and file, and validates the result.
    pub fn resolve(args: ServeArgs) -> Result<Self, ConfigError> {
        let file = file::read(args.config.as_deref())?;
        let host = args.advertise_host.or(file.advertise_host);
        if let Some(host) = &host {
            check_host("advertise-host", host)?;
        }
        let address = |field, flag: Option<String>, file: Option<String>, default: &str| {
            let text = flag.or(file).unwrap_or_else(|| default.to_owned());
            listen_address(field, &text)
        };
        let api_addr = address("api-addr", args.api_addr, file.api_addr, "127.0.0.1:7700")?;
        let peer_addr = address("peer-addr", args.peer_addr, file.peer_addr, "127.0.0.1:7701")?;
        let gossip_addr = address("gossip-addr", args.gossip_addr, file.gossip_addr, "127.0.0.1:7702")?;
        let ops_addr = address("ops-addr", args.ops_addr, file.ops_addr, "127.0.0.1:7703")?;
        let advertised = |field: &'static str, addr: SocketAddr| advertise(field, host.as_deref(), addr);
        let name = args.name.or(file.name).unwrap_or_else(host_name);
        check_name(&name)?;
        let peer_key_file = args.peer_key_file.or(file.peer_key_file);
        let admin_token_file = args.admin_token_file.or(file.admin_token_file);
        let is_mode_chosen = args.tls.mode.or(file.tls.mode).is_some();
        let (access_mode, tls) =
            args.tls.resolve(file.tls, peer_key_file.as_deref(), admin_token_file.as_deref())?;
        let peer_key_optional = args.peer_key_optional.or(file.peer_key_optional).unwrap_or(false);
        if peer_key_optional && (peer_key_file.is_none() || access_mode.is_enforced()) {
            let why = "it requires --peer-key-file, and --access open or permissive";
            return Err(ConfigError::invalid("peer-key-optional", true, why));
        }
        let etcd = args.etcd.resolve(file.etcd, host.as_deref(), access_mode)?;
        let data_dir = args.data_dir.or(file.data_dir).unwrap_or_else(|| PathBuf::from("holdfast-data"));
        let encryption_key_file = args.encryption_key_file.or(file.encryption_key_file);
        if let Some(key_file) = &encryption_key_file {
            check_key_file_outside(key_file, &data_dir)?;
        }
        let standby = args.standby.resolve(file.standby)?;
        let is_open_by_default = !is_mode_chosen && !access_mode.is_secure();
        let config = Self {
            api_advertised: advertised("api-addr", api_addr)?,
            peer_advertised: advertised("peer-addr", peer_addr)?,
            gossip_advertised: advertised("gossip-addr", gossip_addr)?,
            ops_advertised: advertised("ops-addr", ops_addr)?,
            hosts: if is_open_by_default { Hosts::Loopback } else { Hosts::Any },
            name,
            data_dir,
            cluster_id: args.cluster_id.or(file.cluster_id),
            api_addr,
            peer_addr,
            gossip_addr,
            ops_addr,
            gossip_seeds: gossip_seeds(args.gossip_seeds.or(file.gossip_seeds).unwrap_or_default())?,
            gossip_key_file: args.gossip_key_file.or(file.gossip_key_file),
            peer_key_file,
            peer_key_optional,
            admin_token_file,
            encryption_key_file,
            console: args.console.or(file.console).unwrap_or(true),
            is_open_by_default,
            tls,
            access: args.access.resolve(file.access, access_mode)?,
            zookeeper: args.zookeeper.resolve(file.zookeeper, etcd.as_ref())?,
            standby,
            etcd,
            raft: args.raft.resolve(file.raft)?,
            bootstrap: bootstrap::resolve(args.bootstrap, file.bootstrap)?,
            level_max: level_max(args.max_cluster_level.or(file.max_cluster_level))?,
            compaction_period: compaction_period(args.compaction_period_ms.or(file.compaction_period_ms))?,
            streams_max: args.streams_max.or(file.streams_max).unwrap_or(STREAMS_MAX_DEFAULT),
            snapshot_bytes_per_second: snapshot_rate(args.snapshot_mb_per_s.or(file.snapshot_mb_per_s))?,
            disk_reserve_bytes: disk_reserve(args.disk_reserve_bytes.or(file.disk_reserve_bytes))?,
            log_level: log_level(args.log_level.or(file.log_level))?,
            log_format: args.log_format.or(file.log_format).unwrap_or(LogFormat::Text),
        };
        match config.exposed_port() {
            Some((field, addr)) if is_open_by_default => Err(ConfigError::Exposed { field, addr }),
            Some(_) | None => Ok(config),
        }
    }

    /// Returns the flag and the address of a port through which other hosts can reach the data of an open node.
    pub fn exposed_port(&self) -> Option<(&'static str, SocketAddr)> {
        let etcd = self.etcd.as_ref().map(|etcd| ("etcd-listen", etcd.addr));
        let zookeeper = self.zookeeper.as_ref().map(|zookeeper| ("zookeeper-listen", zookeeper.addr));
        let mut ports = [("api-addr", self.api_addr), ("peer-addr", self.peer_addr)]
            .into_iter()
            .chain(etcd)
            .chain(zookeeper);
        ports.find(|(_, addr)| !self.access.mode.is_secure() && !is_loopback(*addr))
    }

    /// Returns the `Host` headers that the ops port accepts. Probes and scrapers on other hosts use any name.
    pub const fn ops_hosts(&self) -> Hosts {
        if is_loopback(self.ops_addr) { self.hosts } else { Hosts::Any }
    }

    /// Returns this node's membership entry.
    pub fn member(&self) -> Member {
        Member {
            name: self.name.clone(),
            api: self.api_advertised.clone(),
            peer: self.peer_advertised.clone(),
            gossip: self.gossip_advertised.clone(),
            suffrage: Suffrage::Voter,
        }
    }
}

const fn is_loopback(addr: SocketAddr) -> bool {
    addr.ip().to_canonical().is_loopback()
}

/// Checks that a copy of the data directory would not have the encryption keys.
///
/// # Errors
/// [`ConfigError::Invalid`].
pub fn check_key_file_outside(key_file: &Path, data_dir: &Path) -> Result<(), ConfigError> {
    // A path that does not exist neither is inside the other, nor contains it.
    let (Ok(file), Ok(dir)) = (key_file.canonicalize(), data_dir.canonicalize()) else {
        // A missing file is reported when it is read, and a missing directory contains nothing.
        return Ok(());
    };
    if file.starts_with(dir) {
        let why = "it is inside the data directory, so a copy of that would have the key; move it to another volume";
        return Err(ConfigError::invalid("encryption-key-file", key_file.display(), why));
    }
    Ok(())
}

/// Validates a node name.
///
/// # Errors
/// [`ConfigError::Invalid`].
pub fn check_name(name: &str) -> Result<(), ConfigError> {
    check_host("name", name)
}

fn invalid(field: &'static str, value: &str, why: impl Into<String>) -> ConfigError {
    ConfigError::invalid(field, value, why)
}

pub(crate) fn listen_address(field: &'static str, text: &str) -> Result<SocketAddr, ConfigError> {
    let mut addresses = text.to_socket_addrs().map_err(|error| {
        invalid(field, text, format!("invalid listen address, expected host:port: {error}"))
    })?;
    addresses.next().ok_or_else(|| invalid(field, text, "the host does not resolve to an address"))
}

/// Returns the advertised address: `host` if it is set, or else the listen address, which must not
/// be a wildcard.
pub(crate) fn advertise(
    field: &'static str,
    host: Option<&str>,
    addr: SocketAddr,
) -> Result<String, ConfigError> {
    match host {
        Some(host) if host.contains(':') => Ok(format!("[{host}]:{}", addr.port())),
        Some(host) => Ok(format!("{host}:{}", addr.port())),
        None if addr.ip().is_unspecified() => Err(invalid(
            field,
            &addr.to_string(),
            "a wildcard address cannot be advertised to other nodes; set --advertise-host",
        )),
        None => Ok(addr.to_string()),
    }
}

fn check_host(field: &'static str, text: &str) -> Result<(), ConfigError> {
    let fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
    if text.is_empty() || text.len() > HOST_BYTES_MAX || !text.chars().all(fine) {
        return Err(invalid(
            field,
            text,
            format!("it must consist of 1 to {HOST_BYTES_MAX} letters, digits, '.', '-', '_' or ':'"),
        ));
    }
    Ok(())
}

fn gossip_seeds(seeds: Vec<String>) -> Result<Vec<String>, ConfigError> {
    for seed in &seeds {
        let (host, port) = seed.rsplit_once(':').unwrap_or((seed.as_str(), ""));
        let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
        if !is_port {
            return Err(invalid("gossip-seeds", seed, "it must be host:port"));
        }
        check_host("gossip-seeds", host.trim_matches(['[', ']']))?;
    }
    Ok(seeds)
}

fn level_max(level: Option<u32>) -> Result<Level, ConfigError> {
    let level = Level(level.unwrap_or(u32::MAX));
    if FLOOR <= level {
        return Ok(level);
    }
    let why = format!(
        "this version raises every cluster to level {}, which cannot be undone; remove the setting, or keep the version that \
         runs now",
        FLOOR.0
    );
    Err(ConfigError::invalid("max-cluster-level", level.0, why))
}

fn compaction_period(ms: Option<u64>) -> Result<Duration, ConfigError> {
    let ms = ms.unwrap_or(COMPACTION_PERIOD_MS_DEFAULT);
    if (COMPACTION_PERIOD_MS_MIN..=COMPACTION_PERIOD_MS_MAX).contains(&ms) {
        return Ok(Duration::from_millis(ms));
    }
    let why = format!("it must be from {COMPACTION_PERIOD_MS_MIN} to {COMPACTION_PERIOD_MS_MAX}");
    Err(ConfigError::invalid("compaction-period-ms", ms, why))
}

fn snapshot_rate(mb_per_s: Option<u64>) -> Result<NonZeroU64, ConfigError> {
    let mb_per_s = mb_per_s.unwrap_or(SNAPSHOT_MB_PER_S_DEFAULT);
    let within = Some(mb_per_s).filter(|mb_per_s| *mb_per_s <= SNAPSHOT_MB_PER_S_MAX);
    within.and_then(|mb_per_s| NonZeroU64::new(mb_per_s * 1_000_000)).ok_or_else(|| {
        let why = format!("it must be from 1 to {SNAPSHOT_MB_PER_S_MAX}");
        ConfigError::invalid("snapshot-mb-per-s", mb_per_s, why)
    })
}

fn disk_reserve(bytes: Option<u64>) -> Result<Option<u64>, ConfigError> {
    match bytes {
        Some(bytes) if !(DISK_RESERVE_BYTES_MIN..=DISK_RESERVE_BYTES_MAX).contains(&bytes) => {
            let why = format!("it must be from {DISK_RESERVE_BYTES_MIN} to {DISK_RESERVE_BYTES_MAX}");
            Err(ConfigError::invalid("disk-reserve-bytes", bytes, why))
        }
        Some(_) | None => Ok(bytes),
    }
}

fn log_level(text: Option<String>) -> Result<String, ConfigError> {
    let text = text.unwrap_or_default();
    let refused = |why: String| invalid("log-level", &text, why);
    let filter = holdfast_api::log_level::parse(&text).map_err(|error| refused(error.to_string()))?;
    filter.parse::<tracing_subscriber::EnvFilter>().map_err(|error| refused(error.to_string()))?;
    Ok(filter)
}

/// Returns the hostname, which is the default node name.
fn host_name() -> String {
    let uname = rustix::system::uname();
    let name = uname.nodename().to_string_lossy().into_owned();
    if name.is_empty() { "holdfast".to_owned() } else { name }
}

/// The `Host` headers that a node accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosts {
    /// All: the node does not know the names under which clients reach it.
    Any,
    /// Only names of the local host.
    Loopback,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::{ConfigError, Duration, Hosts, NodeConfig, ServeArgs, Settings};

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        serve: ServeArgs,
    }

    fn resolve(flags: &[&str]) -> Result<NodeConfig, ConfigError> {
        let args = std::iter::once(&"holdfast").chain(flags);
        NodeConfig::resolve(Flags::try_parse_from(args).expect("the flags parse").serve)
    }

    #[test]
    fn defaults_are_the_documented_ports_on_loopback() {
        let config = resolve(&["--name", "n1"]).unwrap();
        assert_eq!(config.api_advertised, "127.0.0.1:7700");
        assert_eq!(config.peer_advertised, "127.0.0.1:7701");
        assert_eq!(config.gossip_advertised, "127.0.0.1:7702");
        assert_eq!(config.ops_addr.port(), 7703);
    }

    #[test]
    fn a_wildcard_address_needs_an_advertised_host() {
        let error = resolve(&["--name", "n1", "--api-addr", "0.0.0.0:7700"]).unwrap_err().to_string();
        assert!(
            error.starts_with("--api-addr 0.0.0.0:7700: ") && error.contains("--advertise-host"),
            "{error}"
        );
        let config =
            resolve(&["--access", "open", "--api-addr", "0.0.0.0:7700", "--advertise-host", "db-0.db"])
                .unwrap();
        assert_eq!(config.api_advertised, "db-0.db:7700");
    }

    #[test]
    fn a_node_is_open_only_on_loopback_or_by_choice() {
        let local =
            resolve(&["--api-addr", "[::1]:1", "--ops-addr", "192.0.2.1:1", "--etcd-listen", "127.0.0.2:1"])
                .unwrap();
        assert!(local.is_open_by_default);
        assert_eq!((local.hosts, local.ops_hosts()), (Hosts::Loopback, Hosts::Any));
        for flag in ["--api-addr", "--peer-addr", "--etcd-listen", "--zookeeper-listen"] {
            for address in ["0.0.0.0:1", "192.0.2.1:1"] {
                let flags = [flag, address, "--advertise-host", "localhost", "--admin-token-file", "t"];
                let error = resolve(&flags).unwrap_err().to_string();
                assert!(error.starts_with(&format!("{flag} {address} is not on loopback")), "{error}");
                assert!(error.contains("`holdfast init`") && error.contains("--access open"), "{error}");
                assert_eq!(resolve(&[&flags[..], &["--access", "open"]].concat()).unwrap().hosts, Hosts::Any);
            }
        }
    }

    #[test]
    fn a_bad_value_names_its_field() {
        for (flags, field) in [
            (["--peer-addr", "nonsense"], "--peer-addr nonsense"),
            (["--name", "a b"], "--name a b"),
            (["--log-level", "info,=="], "--log-level info,=="),
            (["--gossip-seeds", "db-0:7702,db-1"], "--gossip-seeds db-1"),
            (["--log-level", "verbose"], "--log-level verbose: unknown level \"verbose\": expected error, "),
            (["--gossip-seeds", "db-0:0"], "--gossip-seeds db-0:0"),
            (["--gossip-seeds", "a b:7702"], "--gossip-seeds a b"),
        ] {
            let error = resolve(&flags).unwrap_err().to_string();
            assert!(error.starts_with(field), "{error}");
        }
    }

    #[test]
    fn bootstrap_settings_come_from_flags_and_file_within_their_ranges() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("holdfast.yaml");
        let text = "found:\n  history-versions: 3\n  events: 7\n  events-ms: 8\ncompaction-period-ms: 1000\n\
            streams-max: 4\nsnapshot-mb-per-s: 20\ndisk-reserve-bytes: 1048576\n";
        std::fs::write(&path, text).unwrap();
        let file = path.to_str().unwrap();
        let flags =
            ["--name", "n1", "--config", file, "--found-history-versions", "2", "--found-history-ms", "5"];
        let more = ["--found-history-bytes", "6", "--found-queue", "9"];
        let config = resolve(&[&flags[..], &more].concat()).unwrap();
        assert_eq!((config.compaction_period, config.streams_max), (Duration::from_secs(1), 4));
        assert_eq!(config.snapshot_bytes_per_second.get(), 20_000_000);
        assert_eq!(config.disk_reserve_bytes, Some(1_048_576));
        let kept = Settings {
            history_versions: 2,
            history_ms: 5,
            history_bytes_max: 6,
            events_max: 7,
            events_ms: 8,
            queue_max: 9,
            ..Settings::default()
        };
        assert_eq!(config.bootstrap, kept);
        assert_eq!(resolve(&["--name", "n1"]).unwrap().bootstrap, Settings::default());
        for (flag, value) in [
            ("--found-history-versions", "0"),
            ("--found-history-versions", "10001"),
            ("--found-history-ms", "0"),
            ("--found-history-bytes", "0"),
            ("--found-events", "10000001"),
            ("--found-events-ms", "0"),
            ("--found-queue", "0"),
            ("--compaction-period-ms", "99"),
            ("--compaction-period-ms", "86400001"),
            ("--snapshot-mb-per-s", "0"),
            ("--snapshot-mb-per-s", "100001"),
            ("--disk-reserve-bytes", "1048575"),
        ] {
            let error = resolve(&["--name", "n1", flag, value]).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{flag} {value}: it must be from ")), "{error}");
        }
    }

    #[test]
    fn the_tls_flags_must_fit_the_access_mode() {
        let error = |flags: &[&str]| resolve(flags).unwrap_err().to_string();
        assert_eq!(
            error(&[
                "--access",
                "permissive",
                "--tls-key-file",
                "k",
                "--tls-name",
                "db",
                "--peer-key-file",
                "p"
            ]),
            "--access permissive: this mode requires --tls-cert-file, --tls-ca-file, --admin-token-file"
        );
        assert!(
            error(&["--access", "open", "--client-ca-file", "c"]).ends_with("or remove --client-ca-file")
        );
        assert!(
            error(&["--tls-name", "db"]).starts_with("--access enforced: this mode requires --tls-cert-file")
        );
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("holdfast.yaml");
        let text = "tls-cert-file: /c\ntls-key-file: k\ntls-ca-file: a\ntls-name: db\n\
            client-ca-file: u\npeer-key-file: p\nadmin-token-file: t\n";
        std::fs::write(&path, text).unwrap();
        let file = path.to_str().unwrap();
        let config = resolve(&["--config", file]).unwrap();
        let tls = config.tls.unwrap();
        assert!(config.access.mode.is_enforced() && tls.name == "db");
        let paths = [tls.certificate, tls.key, tls.ca, tls.client_ca.unwrap()];
        assert_eq!(paths, ["/c", "k", "a", "u"].map(|name| dir.path().join(name)));
        assert!(
            error(&["--config", file, "--access", "open"]).starts_with("--access open: this mode has no TLS")
        );
    }

    #[test]
    fn flags_override_the_file_and_unknown_keys_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("holdfast.yaml");
        let text = "name: from-file\napi-addr: 127.0.0.1:9\npeer-key-file: a.key\nadmin-token-file: a.token\n\
            gossip-key-file: g.key\ngossip-seeds: [\"db:7702\", \"[::1]:7702\"]\n";
        std::fs::write(&path, text).unwrap();
        let file = path.to_str().unwrap();
        let flags = ["--config", file, "--api-addr", "127.0.0.1:10", "--admin-token-file", "b.token"];
        let config = resolve(&flags).unwrap();
        assert_eq!((config.name.as_str(), config.api_addr.port()), ("from-file", 10));
        assert_eq!(config.peer_key_file, Some(dir.path().join("a.key")));
        assert_eq!(config.admin_token_file.as_deref(), Some(std::path::Path::new("b.token")));
        assert_eq!(config.gossip_key_file, Some(dir.path().join("g.key")));
        assert_eq!(config.gossip_seeds, ["db:7702", "[::1]:7702"]);
        std::fs::write(&path, "nmae: x\n").unwrap();
        let error = resolve(&["--config", file]).unwrap_err().to_string();
        assert!(error.contains("nmae") && error.contains(file), "{error}");
    }
}
