//! Retention and queue limits for a new cluster. The bootstrapping node proposes them as replicated
//! settings; on a node of an existing cluster these flags have no effect.

use clap::Args;
use holdfast_core::domain::Settings;
use holdfast_core::limits::{RETAINED_BYTES_MAX, RETAINED_MS_MAX, RETAINED_VERSIONS_MAX};

use crate::ConfigError;

/// Upper bound of `--found-events`.
const EVENTS_MAX: u64 = 10_000_000;
/// Upper bound of `--found-queue`.
const QUEUE_MAX: u64 = 1_000_000;

/// The flags.
#[derive(Debug, Clone, Default, Args)]
pub struct BootstrapArgs {
    /// Number of newest versions of each key that are kept regardless of age (1 to 10000).
    /// Raise it to roll back further. Applies only when this node bootstraps the cluster
    /// [default: 100]
    #[arg(long = "found-history-versions", env = "HOLDFAST_FOUND_HISTORY_VERSIONS", value_name = "N")]
    history_versions: Option<u64>,
    /// How long a version beyond --found-history-versions is kept after it was overwritten or
    /// deleted, in milliseconds (up to ten years). Applies only when this node bootstraps the
    /// cluster [default: 604800000, 7 days]
    #[arg(long = "found-history-ms", env = "HOLDFAST_FOUND_HISTORY_MS", value_name = "MS")]
    history_ms: Option<u64>,
    /// Limit on the total size of superseded versions, in bytes (up to 1 TiB). Above it the
    /// oldest are compacted regardless of age and count, so size it to fit the disk. Applies
    /// only when this node bootstraps the cluster [default: 1073741824, 1 GiB]
    #[arg(long = "found-history-bytes", env = "HOLDFAST_FOUND_HISTORY_BYTES", value_name = "BYTES")]
    history_bytes: Option<u64>,
    /// Number of lock and session events kept so that watches can resume (1 to 10000000). Raise
    /// it if watches that reconnect fail with `revision-compacted`. Applies only when this node
    /// bootstraps the cluster [default: 100000]
    #[arg(long = "found-events", env = "HOLDFAST_FOUND_EVENTS", value_name = "N")]
    events: Option<u64>,
    /// How long lock and session events are kept, in milliseconds (up to ten years). Raise it
    /// if watchers may stay disconnected for longer. Applies only when this node bootstraps the
    /// cluster [default: 3600000, 1 hour]
    #[arg(long = "found-events-ms", env = "HOLDFAST_FOUND_EVENTS_MS", value_name = "MS")]
    events_ms: Option<u64>,
    /// Maximum number of claims on one lock, holders and waiters together (1 to 1000000);
    /// further ones are rejected with `queue-full`. Applies only when this node bootstraps the
    /// cluster [default: 10000]
    #[arg(long = "found-queue", env = "HOLDFAST_FOUND_QUEUE", value_name = "N")]
    queue: Option<u64>,
}

/// Returns the replicated settings with which this node bootstraps a cluster.
pub(crate) fn resolve(args: BootstrapArgs, file: BootstrapArgs) -> Result<Settings, ConfigError> {
    let mut settings = Settings::default();
    for (field, given, max, setting) in [
        (
            "found-history-versions",
            args.history_versions.or(file.history_versions),
            RETAINED_VERSIONS_MAX,
            &mut settings.history_versions,
        ),
        ("found-history-ms", args.history_ms.or(file.history_ms), RETAINED_MS_MAX, &mut settings.history_ms),
        (
            "found-history-bytes",
            args.history_bytes.or(file.history_bytes),
            RETAINED_BYTES_MAX,
            &mut settings.history_bytes_max,
        ),
        ("found-events", args.events.or(file.events), EVENTS_MAX, &mut settings.events_max),
        ("found-events-ms", args.events_ms.or(file.events_ms), RETAINED_MS_MAX, &mut settings.events_ms),
        ("found-queue", args.queue.or(file.queue), QUEUE_MAX, &mut settings.queue_max),
    ] {
        let Some(given) = given else { continue };
        if given < 1 || max < given {
            return Err(ConfigError::invalid(field, given, format!("it must be from 1 to {max}")));
        }
        *setting = given;
    }
    Ok(settings)
}
