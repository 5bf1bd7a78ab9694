//! Raft timing and snapshot settings. The defaults suit disks that sync within 50 ms; slower disks
//! need longer timeouts.

use clap::Args;
use holdfast_raft::RaftConfig;

use crate::ConfigError;

/// The flags.
#[derive(Debug, Clone, Default, Args)]
pub struct RaftArgs {
    /// Interval between the leader's heartbeats, in milliseconds (10 to 10000). Keep it above
    /// the disk's fsync latency. The defaults suit disks that sync within 50 ms and round trips
    /// of up to 150 ms between nodes; beyond that, raise it above the round trip. The election
    /// timeouts follow unless they are set [default: 100]
    #[arg(long = "raft-heartbeat-ms", env = "HOLDFAST_RAFT_HEARTBEAT_MS", value_name = "MS")]
    pub(crate) heartbeat_ms: Option<u64>,
    /// Lower bound of the randomized election timeout, in milliseconds; at least three
    /// heartbeat intervals. Raise it if a healthy cluster keeps changing its leader. With a
    /// heartbeat interval above 133 ms, the default is four intervals [default: 400]
    #[arg(long = "raft-election-ms-min", env = "HOLDFAST_RAFT_ELECTION_MS_MIN", value_name = "MS")]
    pub election_ms_min: Option<u64>,
    /// Upper bound of the election timeout, and the length of the leader lease, in
    /// milliseconds; above --raft-election-ms-min and at most 60000. A silent leader is replaced
    /// after the mean of the two bounds, or, if its heartbeats have been irregular, after the
    /// lease plus the election timeout. Higher values tolerate longer stalls but slow down
    /// failover. With a lower bound of 800 ms or more, the default is twice that bound
    /// [default: 800]
    #[arg(long = "raft-election-ms-max", env = "HOLDFAST_RAFT_ELECTION_MS_MAX", value_name = "MS")]
    pub election_ms_max: Option<u64>,
    /// Number of Raft log entries between snapshots; each member takes up to a fifth fewer, so that
    /// they take turns. A lower value keeps the log smaller on
    /// disk, at the cost of more frequent snapshots [default: 50000]
    #[arg(long = "raft-snapshot-entries", env = "HOLDFAST_RAFT_SNAPSHOT_ENTRIES", value_name = "N")]
    pub(crate) snapshot_entries: Option<u64>,
    /// Bytes of Raft log between snapshots, and kept behind the latest snapshot (1 MiB to
    /// 64 GiB). While a member catches up, the log can grow to 12 times this size, or more if
    /// the snapshot is larger. The default is 64 MiB [default: 67108864]
    #[arg(long = "raft-snapshot-bytes", env = "HOLDFAST_RAFT_SNAPSHOT_BYTES", value_name = "BYTES")]
    pub(crate) snapshot_bytes: Option<u64>,
    /// Number of Raft log entries kept behind the latest snapshot. A member that lags further
    /// needs a full snapshot. Raise it if members need one after a short outage
    /// [default: 20000]
    #[arg(long = "raft-keep-entries", env = "HOLDFAST_RAFT_KEEP_ENTRIES", value_name = "N")]
    pub(crate) keep_entries: Option<u64>,
}

impl RaftArgs {
    /// Merges the flags with the file, applies the defaults and validates the result.
    pub(crate) fn resolve(self, file: Self) -> Result<RaftConfig, ConfigError> {
        let heartbeat_ms = self.heartbeat_ms.or(file.heartbeat_ms).unwrap_or(100);
        // A default timeout grows when the heartbeat interval or the lower bound would exceed it.
        let fitting_min = if heartbeat_ms <= 400 / 3 { 400 } else { heartbeat_ms.saturating_mul(4) };
        let election_ms_min = self.election_ms_min.or(file.election_ms_min).unwrap_or(fitting_min);
        let fitting_max =
            if election_ms_min < 800 { 800 } else { election_ms_min.saturating_mul(2).min(60_000) };
        let config = RaftConfig {
            heartbeat_ms,
            election_ms_min,
            election_ms_max: self.election_ms_max.or(file.election_ms_max).unwrap_or(fitting_max),
            snapshot_entries: self.snapshot_entries.or(file.snapshot_entries).unwrap_or(50_000),
            snapshot_bytes: self.snapshot_bytes.or(file.snapshot_bytes).unwrap_or(64 << 20),
            keep_entries: self.keep_entries.or(file.keep_entries).unwrap_or(20_000),
        };
        let invalid = ConfigError::invalid;
        if !(10..=10_000).contains(&config.heartbeat_ms) {
            return Err(invalid("raft-heartbeat-ms", config.heartbeat_ms, "it must be from 10 to 10000"));
        }
        if config.election_ms_min < 3 * config.heartbeat_ms {
            return Err(invalid(
                "raft-election-ms-min",
                config.election_ms_min,
                "it must be at least 3 times --raft-heartbeat-ms, so that a late heartbeat does not trigger \
                 an election",
            ));
        }
        if config.election_ms_max <= config.election_ms_min || config.election_ms_max > 60_000 {
            return Err(invalid(
                "raft-election-ms-max",
                config.election_ms_max,
                "it must be above --raft-election-ms-min and at most 60000",
            ));
        }
        if !(1 << 20..=64 << 30).contains(&config.snapshot_bytes) {
            let why = "it must be from 1048576 (1 MiB) to 68719476736 (64 GiB)";
            return Err(invalid("raft-snapshot-bytes", config.snapshot_bytes, why));
        }
        if config.snapshot_entries == 0 {
            return Err(invalid("raft-snapshot-entries", config.snapshot_entries, "it must be at least 1"));
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::RaftArgs;

    #[test]
    fn election_timeouts_follow_a_heartbeat_that_their_defaults_do_not_fit() {
        for (heartbeat_ms, timeouts) in
            [(133, (400, 800)), (150, (600, 800)), (200, (800, 1_600)), (10_000, (40_000, 60_000))]
        {
            let args = RaftArgs { heartbeat_ms: Some(heartbeat_ms), ..RaftArgs::default() };
            let config = args.resolve(RaftArgs::default()).unwrap();
            assert_eq!((config.election_ms_min, config.election_ms_max), timeouts);
        }
    }
}
