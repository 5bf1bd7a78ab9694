//! All hard limits of the store, with their reasons. Limits that may differ between clusters are in
//! `Settings`.

/// A DNS label (RFC 1123), so that a namespace can carry a Kubernetes namespace's name.
pub const NAMESPACE_BYTES_MAX: usize = 63;
/// A session or claim id: a UUID, a pod name with a suffix or a host name fits; keys stay short.
pub const ID_BYTES_MAX: usize = 128;
/// A lock name with its slashes: two full segments.
pub const LOCK_NAME_BYTES_MAX: usize = 256;
/// A config key: long enough for any path, short enough for an index.
pub const KEY_BYTES_MAX: usize = 1_024;
/// A config key that is not a path, as etcd clients write them.
pub const ANY_KEY_BYTES_MAX: usize = 4_096;
/// A config value: one value must not stall the log. Kubernetes' ConfigMap has the same bound.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// A content type of a value.
pub const CONTENT_TYPE_BYTES_MAX: usize = 256;
/// An encoded log entry, except that of a batch or an etcd transaction.
pub const ENTRY_BYTES_MAX: usize = 2 << 20;
/// A session name or a claim label, both meant for display.
pub const LABEL_BYTES_MAX: usize = 256;
/// Labels of one session: enough for pod, node, job and a few of one's own.
pub const SESSION_LABELS_MAX: usize = 32;
/// The reason of a forced release: a sentence or two for the audit.
pub const REASON_BYTES_MAX: usize = 1_024;
/// The shortest TTL. Below it, a single election would consume a whole lease.
pub const TTL_MS_MIN: u64 = 1_000;
/// The longest TTL. The locks of a crashed holder must be released within an hour.
pub const TTL_MS_MAX: u64 = 3_600_000;
/// The default TTL of a session.
pub const TTL_MS_DEFAULT: u64 = 15_000;
/// The longest lock delay, as long as the longest time to live.
pub const LOCK_DELAY_MS_MAX: u64 = 3_600_000;
/// The longest maintenance hold: 30 days, so that a forgotten one ends.
pub const MAINTENANCE_MS_MAX: u64 = 2_592_000_000;
/// The longest minimum hold: 30 days, which is enough for a monthly job.
pub const MIN_HOLD_MS_MAX: u64 = 2_592_000_000;
/// The longest wait of one claim.
pub const WAIT_MS_MAX: u64 = 3_600_000;
/// Claims and ephemeral keys of one session. They are bounded because a single entry ends them all.
pub const SESSION_OWNED_MAX: u64 = 4_096;
/// Sessions that one `Expire` entry may name: one entry's apply stays far below a heartbeat.
pub const EXPIRE_SESSIONS_MAX: usize = 200;
/// Claims and keys that one `Expire` entry may end, for the same reason.
pub const EXPIRE_OWNED_MAX: u64 = 10_000;
/// Waits that one `Expire` entry may name: with the longest names it stays well below `ENTRY_BYTES_MAX`.
pub const EXPIRE_WAITS_MAX: usize = 2_000;
/// Due lock delays that one entry processes. The next entry continues with the rest.
pub const DUE_DELAYS_PER_ENTRY_MAX: usize = 256;
/// Old tombstones, idempotency records and idle locks that one entry deletes, of each kind. It
/// keeps apply short, and deletes ten times faster than entries add them.
pub const DROPPED_PER_ENTRY_MAX: usize = 64;
/// The largest encoded outcome that an idempotency record stores.
pub const REPLAY_ANSWER_BYTES_MAX: usize = 64 << 10;
/// Rows of one page of a list: a page never exceeds a few megabytes without values.
pub const PAGE_ROWS_MAX: usize = 1_000;
/// Bytes of values in one page of a list with values.
pub const PAGE_VALUE_BYTES_MAX: usize = 4 << 20;
/// The manager of a config key: a controller's name with the name of its object.
pub const MANAGED_BY_BYTES_MAX: usize = 256;
/// Conditions of one transaction, and operations of each of its lists, as etcd bounds them.
pub const TXN_OPS_MAX: usize = 128;
/// Bytes of the values that one transaction returns. Every node holds them until the leader has
/// responded.
pub const TXN_ANSWER_BYTES_MAX: usize = 4 << 20;
/// Rows that one compaction batch deletes, so that its apply stays far below a heartbeat interval.
pub const COMPACT_ROWS_MAX: u64 = 10_000;
/// Versions that one trim, or one step of an erasure, deletes, for the same reason.
pub const TRIM_VERSIONS_MAX: u64 = 2_000;
/// The size at which it takes no further version, key or idempotency record.
pub const TRIM_BYTES_MAX: u64 = 16 << 20;
/// Rows of the history that one entry converts to the version log.
pub const CONVERT_ROWS_MAX: u64 = 512;
/// Their size.
pub const CONVERT_BYTES_MAX: usize = 1 << 20;
/// Keys that one step of an erasure examines.
pub const ERASE_KEYS_MAX: usize = 1_000;
/// Idempotency records that it examines.
pub const ERASE_RECORDS_MAX: usize = 20_000;
/// The highest setting for the retained versions of a key.
pub const RETAINED_VERSIONS_MAX: u64 = 10_000;
/// The longest retention: ten years.
pub const RETAINED_MS_MAX: u64 = 315_360_000_000;
/// The highest setting for the size of a history: 1 TiB.
pub const RETAINED_BYTES_MAX: u64 = 1 << 40;
/// Rows that one read for a watch scans, so that it does not delay other reads.
pub const WATCH_ROWS_MAX: usize = 1_000;
/// Bytes of values that one read for a watch returns, beyond the first revision.
pub const WATCH_BYTES_MAX: usize = 1 << 20;
/// Locks of one set. All are granted in one entry, and each check of the set reads them all.
pub const LOCK_SET_MAX: u64 = 64;
/// Claims that one wait names in `holding`. Each check for a deadlock reads those of all waits that it visits.
pub const HOLDING_MAX: u64 = 64;
/// Permits of a semaphore.
pub const PERMITS_MAX: u64 = 1_000_000;
/// The value that the leader of an election publishes, such as its address. Every change of it is
/// stored in the event log.
pub const ELECTION_VALUE_BYTES_MAX: usize = 4 << 10;
/// Claims that one deadlock check visits. A claim that would need more is queued unchecked, so that
/// its apply stays short.
pub const DEADLOCK_VISITED_MAX: u64 = 10_000;
/// Suspended lock sets that a claim passes in one queue. Each grant of that lock reads them all.
pub const PASSED_SETS_MAX: u64 = 256;
/// Waits listed in a deadlock rejection.
pub const STUCK_SHOWN_MAX: usize = 16;
/// Holders listed in a rejection. The first few are enough for a person.
pub const HOLDERS_SHOWN_MAX: usize = 16;
/// Namespaces of a store. Each is only a name, but lists and checks iterate over them.
pub const NAMESPACES_MAX: u64 = 10_000;

/// Default limit of sessions. Each costs memory on the leader for its deadline.
pub const SESSIONS_MAX_DEFAULT: u64 = 100_000;
/// Default limit of held and queued claims of one lock. A position in a longer queue is of no use.
pub const QUEUE_MAX_DEFAULT: u64 = 10_000;
/// Default retention of tombstones, in replicated milliseconds: 24 h.
pub const TOMBSTONE_MS_DEFAULT: u64 = 86_400_000;
/// A tombstone younger than this is never dropped: no request is held or forwarded for longer than half of it.
pub const TOMBSTONE_MS_MIN: u64 = 60_000;
/// Tombstones of the store: about 1 GiB.
pub const TOMBSTONES_MAX_DEFAULT: u64 = 4_000_000;
/// Tombstones of one live explicit session's claims.
pub const SESSION_TOMBSTONES_MAX_DEFAULT: u64 = 10_000;
/// Default retention of an idempotency record: 24 h.
pub const REPLAY_MS_DEFAULT: u64 = 86_400_000;
/// Idempotency records of the store.
pub const REPLAY_RECORDS_MAX_DEFAULT: u64 = 1_000_000;
/// Default limit of the total size of stored responses.
pub const REPLAY_BYTES_MAX_DEFAULT: u64 = 256 << 20;
/// Versions of a config key that are kept whatever their age.
pub const HISTORY_VERSIONS_DEFAULT: u64 = 100;
/// How long every superseded version is kept: 7 days.
pub const HISTORY_MS_DEFAULT: u64 = 604_800_000;
/// Bytes of all superseded versions together.
pub const HISTORY_BYTES_MAX_DEFAULT: u64 = 1 << 30;
/// Default number of lock and session events retained for watches.
pub const EVENTS_MAX_DEFAULT: u64 = 100_000;
/// Default retention of those events: 1 h.
pub const EVENTS_MS_DEFAULT: u64 = 3_600_000;

/// A subject or a pattern of subjects. Every entry of a secured cluster carries one.
pub const SUBJECT_BYTES_MAX: usize = 512;
/// Groups of one credential that count for authorization.
pub const GROUPS_MAX: usize = 32;
/// Rules of one role.
pub const ROLE_RULES_MAX: usize = 64;
/// Subjects of one binding.
pub const BINDING_SUBJECTS_MAX: usize = 64;
/// One encoded record or key set of the policy. A few CA certificates fit.
pub const POLICY_RECORD_BYTES_MAX: usize = 64 << 10;
/// Records of each kind: two for every namespace. Each node keeps the whole policy in memory.
pub const POLICY_RECORDS_MAX: usize = 20_000;
/// Encoded bytes of all records of one kind.
pub const POLICY_BYTES_MAX: usize = 8 << 20;
/// OIDC issuers. The leader polls each of them.
pub const ISSUERS_MAX: usize = 32;
/// Keys of one issuer, retired ones included.
pub const ISSUER_KEYS_MAX: usize = 64;
/// The URL, audience or groups claim of an issuer.
pub const ISSUER_TEXT_BYTES_MAX: usize = 1_024;
/// Permitted names that the denial of a list or watch shows.
pub const ALLOWED_SHOWN_MAX: usize = 16;
/// Keys from before cluster level 2 whose size one entry counts, so that its apply stays short.
pub const COUNTED_KEYS_PER_ENTRY_MAX: usize = 1_000;
/// Idempotency records of one account under a quota: a tenth of the store's default.
pub const ACCOUNT_REPLAY_RECORDS_MAX: u64 = 100_000;
/// Total size of their stored responses.
pub const ACCOUNT_REPLAY_BYTES_MAX: u64 = 16 << 20;
/// Puts of one batch or prefix rollback, and separately its deletes. One entry applies them all.
pub const BATCH_KEYS_MAX: usize = 10_000;
/// Keys and values of one batch.
pub const BATCH_BYTES_MAX: usize = 3 << 20;
/// The encoded log entry of a batch. It fits one peer frame together with a full read of other entries.
pub const BATCH_ENTRY_BYTES_MAX: usize = 4 << 20;
/// Keys and values that one prefix rollback restores: enough to undo several batches.
pub const ROLLBACK_BYTES_MAX: usize = 16 << 20;
/// Changes, or keys, that one search for the changes under a prefix scans. It exceeds the changes of one batch.
pub const PREFIX_SCAN_MAX: usize = 25_000;
/// The message of a config change.
pub const MESSAGE_BYTES_MAX: usize = 1_024;
/// One JSON Schema.
pub const SCHEMA_BYTES_MAX: usize = 64 << 10;
/// Schemas of one namespace. Every write there reads their prefixes.
pub const SCHEMAS_MAX: usize = 64;
/// Keys that one etcd transaction compares and deletes. One entry applies them all.
pub const ETCD_KEYS_MAX: u64 = 100_000;
/// Keys and values that one etcd request reads.
pub const ETCD_RESPONSE_BYTES_MAX: u64 = 512 << 20;
/// Keys of one etcd lease. A single entry deletes them all.
pub const LEASE_KEYS_MAX: u64 = 100_000;
/// A longer key can be attached only to a lease with fewer than `SESSION_OWNED_MAX` keys, or within `LEASE_LONG_KEYS_BYTES_MAX`.
/// That bounds the bytes of the entry that ends the lease.
pub const LEASE_LONG_KEY_BYTES: usize = 256;
/// The length of such a key times the number of keys of its lease.
pub const LEASE_LONG_KEYS_BYTES_MAX: u64 = 8 << 20;
/// Keys and values that one request puts, and keys that it deletes. Every member holds several copies of them during apply.
pub const WRITTEN_BYTES_MAX: u64 = 40 << 20;
/// Default quota of a namespace's current keys and values.
pub const QUOTA_BYTES_DEFAULT: u64 = 256 << 20;
/// Default quota of a namespace's keys.
pub const QUOTA_KEYS_DEFAULT: u64 = 100_000;
/// Default quota of a namespace's claims and running lock delays.
pub const QUOTA_CLAIMS_DEFAULT: u64 = 10_000;
/// Default quota of an account's sessions.
pub const QUOTA_SESSIONS_DEFAULT: u64 = 5_000;
/// Default quota of an account's writes per second.
pub const QUOTA_WRITES_DEFAULT: u64 = 500;
/// Default quota of the bytes that an account writes per second.
pub const QUOTA_WRITE_BYTES_DEFAULT: u64 = 1 << 20;

/// Prefixes of one release or consumer.
pub const LAYERS_MAX: usize = 16;
/// Keys of one release. One entry copies them all.
pub const RELEASE_KEYS_MAX: usize = 10_000;
/// Their size with their values and metadata. One response carries them all.
pub const RELEASE_BYTES_MAX: u64 = 4 << 20;
/// The newest releases of a prefix that are kept by default.
pub const RELEASES_KEPT_DEFAULT: u64 = 10;
/// The highest setting for that.
pub const RELEASES_KEPT_MAX: u64 = 100;
/// Prefixes of one namespace that have releases.
pub const RELEASED_PREFIXES_MAX: usize = 1_000;
/// All releases of one namespace.
pub const RELEASED_BYTES_MAX: u64 = 256 << 20;
/// Steps of one rollout.
pub const ROLLOUT_STEPS_MAX: usize = 16;
/// The longest pause between two of them: 30 days.
pub const ROLLOUT_PAUSE_MS_MAX: u64 = 2_592_000_000;
/// The longest deadline of a step: 100 days.
pub const ROLLOUT_DEADLINE_MS_MAX: u64 = 8_640_000_000;
/// Events in the history of one prefix's rollouts.
pub const ROLLOUT_EVENTS_MAX: usize = 100;
/// Secret prefixes of one namespace.
pub const SECRET_PREFIXES_MAX: usize = 256;

/// Its default, which is that of ZooKeeper. The Java client cannot read a larger znode unless it is configured to.
pub const ZOOKEEPER_FRAME_BYTES_DEFAULT: usize = 1_048_575;
/// A request of a ZooKeeper client.
pub const ZOOKEEPER_FRAME_BYTES_MAX: usize = 16 << 20;
/// The settings for the largest write of an etcd client. Its log entry must fit a frame of the peer protocol.
pub const ETCD_WRITE_BYTES: std::ops::RangeInclusive<usize> = 1_024..=3 << 20;
/// The default of that setting, which is etcd's.
pub const ETCD_WRITE_BYTES_DEFAULT: usize = 1_536 << 10;
/// The log entry of such a request.
pub const TREE_ENTRY_BYTES_MAX: usize = 17 << 20;
/// The operations of one multi, and the znodes of one step of an import.
pub const ZNODE_OPS_MAX: usize = 10_000;
/// The entries of a znode's ACL.
pub const ZNODE_ACL_MAX: usize = 32;
/// The id in such an entry.
pub const ZNODE_ID_BYTES_MAX: usize = 512;

/// The highest revision to which an administrator can move a cluster: low enough that it can in turn be backed up and restored.
pub const RAISED_REVISION_MAX: u64 = 8_000_000_000_000_000;

/// The predecessors that a cluster remembers. A lock's guard stays valid through this many planned switches.
pub const PREDECESSORS_MAX: usize = 64;
/// The standbys that a cluster remembers.
pub const STANDBYS_MAX: usize = 16;
/// The name of a session that exists only to delete a key after a time.
pub const KEY_TTL_SESSION_NAME: &str = "config put --ttl";
/// The longest quiet period, and the highest limit of leases. More is a mistake in the unit.
pub const QUIET_MS_MAX: u64 = 30 * 24 * 3_600_000;
