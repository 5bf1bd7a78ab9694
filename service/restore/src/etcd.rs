//! Converts between the state and etcd's snapshots, which have the current keys of one namespace and the leases.

use std::collections::BTreeMap;
use std::io::{self, Read};

use bytes::Bytes;
use holdfast_core::domain::{ConfigItem, Tables, View};
use holdfast_core::limits::{ANY_KEY_BYTES_MAX, ETCD_WRITE_BYTES, ETCD_WRITE_BYTES_DEFAULT, LEASE_KEYS_MAX};
use holdfast_core::{ConfigKey, NamespaceName, Revision, SessionId};
use holdfast_etcd_wire::KeyValue;
use holdfast_etcd_wire::snapshot::{self, Snapshot};
use holdfast_raft::{EtcdImport, OldLeases};

/// The largest value that is imported: the largest request that etcd recommends. It fits a part of a backup.
const VALUE_BYTES_MAX: usize = 10 << 20;
/// More than a transaction usually adds to the key and the value that it writes.
const REQUEST_OVERHEAD_BYTES: usize = 1 << 10;

/// The imported and the omitted contents of an etcd snapshot.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct EtcdSummary {
    /// The revision of the snapshot.
    pub revision: u64,
    pub keys: u64,
    pub leases: usize,
    /// Whether the leases have ended, together with their keys.
    pub have_leases_ended: bool,
    /// The keys whose lease is not in the snapshot. They never expire, as in etcd.
    pub orphans: u64,
    pub users: Vec<String>,
    pub roles: Vec<String>,
    /// The size of the largest key together with its value, and the start of that key as text.
    pub largest: (usize, String),
    /// Whether etcd had found that the data of a member differs from that of the others.
    pub has_corrupt_alarm: bool,
}

impl EtcdSummary {
    /// Returns what an administrator must know before clients use the restored keys.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let (bytes, key) = &self.largest;
        let request_bytes = bytes + REQUEST_OVERHEAD_BYTES;
        let highest = *ETCD_WRITE_BYTES.end();
        if highest < request_bytes {
            warnings.push(format!(
                "the largest key, {key}, has {bytes} bytes; clients can read, shrink and delete it, but not write it again, \
                 because --etcd-max-request-bytes is at most {highest}"
            ));
        } else if request_bytes > ETCD_WRITE_BYTES_DEFAULT {
            warnings.push(format!(
                "the largest key, {key}, has {bytes} bytes; so that clients can write it again, start the nodes with \
                 --etcd-max-request-bytes {highest}"
            ));
        }
        if self.has_corrupt_alarm {
            warnings.push(
                "etcd had raised the alarm CORRUPT, so these keys may be wrong; compare `etcdctl endpoint hashkv --cluster`, and \
                 take the snapshot from a member that agrees with the others"
                    .to_owned(),
            );
        }
        warnings
    }
}

/// Returns whether a file is a bbolt database, and a reader of all of it.
pub(crate) fn detect(file: impl Read) -> io::Result<(bool, impl Read)> {
    let (start, file) = super::compression::peek(file, snapshot::MAGIC_END)?;
    Ok((snapshot::has_magic(&start), file))
}

/// Loads a snapshot. `begin` receives the TTL in milliseconds of each lease that goes on. With `ends_leases`, none does, and
/// their keys are left out. Also returns the leases that have ended.
pub(crate) fn import<'s>(
    snapshot: Snapshot,
    ends_leases: bool,
    begin: impl FnOnce(&BTreeMap<i64, u64>) -> io::Result<EtcdImport<'s>>,
) -> io::Result<(EtcdSummary, OldLeases)> {
    let leases = leases_of(&snapshot)?;
    let none = BTreeMap::new();
    let (kept, ended) = if ends_leases { (&none, &leases) } else { (&leases, &none) };
    let mut import = begin(kept)?;
    let mut left_out = 0;
    let mut summary = read_keys(&snapshot, &leases, |item| {
        if ends_leases && item.session.is_some() {
            left_out += 1;
            return Ok(());
        }
        import.add(item)
    })?;
    summary.keys -= left_out;
    summary.have_leases_ended = ends_leases;
    // Sorting needs the disk space of this copy.
    drop(snapshot);
    import.finish()?;
    let longest = ended.iter().max_by_key(|(_, ttl_ms)| **ttl_ms);
    let longest = longest.map(|(id, ttl_ms)| (*ttl_ms, SessionId::lease(*id).to_string()));
    Ok((summary, OldLeases { longest, ..OldLeases::default() }))
}

pub(crate) fn leases_of(snapshot: &Snapshot) -> io::Result<BTreeMap<i64, u64>> {
    let in_ms = |(id, ttl): (i64, i64)| (id, ttl.clamp(1, 9_000_000_000).unsigned_abs() * 1_000);
    Ok(snapshot.leases()?.into_iter().map(in_ms).collect())
}

/// Checks and visits the keys of a snapshot.
pub(crate) fn read_keys(
    snapshot: &Snapshot,
    leases: &BTreeMap<i64, u64>,
    mut visit: impl FnMut(ConfigItem) -> io::Result<()>,
) -> io::Result<EtcdSummary> {
    let newest = snapshot.revision()?;
    let [users, roles] = snapshot.users_and_roles()?;
    let mut summary = EtcdSummary {
        revision: newest.unsigned_abs(),
        leases: leases.len(),
        users,
        roles,
        has_corrupt_alarm: snapshot.has_corrupt_alarm()?,
        ..EtcdSummary::default()
    };
    let mut attached = BTreeMap::<i64, u64>::new();
    snapshot.each_key(|KeyValue { key, create_revision, mod_revision, version, value, lease }| {
        let name = || format!("\"{}\"", key[..key.len().min(100)].escape_ascii());
        let refused = |why: String| io::Error::other(format!("the key {} {why}", name()));
        if ![2, create_revision, mod_revision, newest].is_sorted() || version < 1 {
            return Err(refused("has invalid revisions".to_owned()));
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(refused(format!("has a value of more than {VALUE_BYTES_MAX} bytes")));
        }
        let has_lease = lease != 0 && leases.contains_key(&lease);
        let count = attached.entry(lease).or_default();
        *count += u64::from(has_lease);
        if *count > LEASE_KEYS_MAX {
            return Err(refused(format!("is one of more than {LEASE_KEYS_MAX} keys of lease {lease:x}")));
        }
        summary.keys += 1;
        summary.orphans += u64::from(lease != 0 && !has_lease);
        if summary.largest.0 < key.len() + value.len() {
            summary.largest = (key.len() + value.len(), name());
        }
        visit(ConfigItem {
            key: ConfigKey::from_bytes(&key)
                .map_err(|_| refused(format!("is longer than {ANY_KEY_BYTES_MAX} bytes")))?,
            value,
            content_type: String::new(),
            create_revision: Revision::new(create_revision.unsigned_abs()),
            mod_revision: Revision::new(mod_revision.unsigned_abs()),
            version: version.unsigned_abs(),
            session: has_lease.then(|| SessionId::lease(lease)),
            managed_by: String::new(),
        })
    })?;
    Ok(summary)
}

/// Writes the snapshot of a namespace; see [`snapshot::write`] for `out`. It leaves out the keys of sessions that are not
/// leases, which nothing would ever delete in etcd.
pub fn export(
    view: &View<'_, impl Tables>,
    namespace: &NamespaceName,
    manifest: &super::Manifest,
    out: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    // etcd orders by revision, so all keys are in memory: their bytes in one buffer, and the rest beside it.
    let mut names = Vec::new();
    let mut keys = Vec::new();
    let listed = view.each_key(namespace, |entry| {
        if let Some(lease) = entry.session.as_ref().map_or(Some(0), SessionId::as_lease) {
            let numbers = [entry.mod_revision.as_u64(), entry.create_revision.as_u64(), entry.version]
                .map(u64::cast_signed);
            keys.push((
                numbers,
                lease,
                entry.value_bytes,
                names.len()..names.len() + entry.key.as_bytes().len(),
            ));
            names.extend(entry.key.as_bytes());
        }
    });
    listed.map_err(io::Error::other)?;
    keys.sort_unstable_by_key(|([mod_revision, ..], ..)| *mod_revision);
    let names = &Bytes::from(names);
    let keys = |with_values| {
        keys.iter().cloned().map(
            move |([mod_revision, create_revision, version], lease, value_bytes, name)| {
                let key = names.slice(name);
                let value = if with_values {
                    let key = ConfigKey::from_bytes(&key).map_err(io::Error::other)?;
                    let revision = Revision::new(mod_revision.cast_unsigned());
                    view.config_version(namespace, &key, revision)
                        .map_err(io::Error::other)?
                        .map(|item| item.value)
                        .unwrap_or_default()
                } else {
                    vec![0; usize::try_from(value_bytes).map_err(io::Error::other)?].into()
                };
                Ok(KeyValue { key, create_revision, mod_revision, version, value, lease })
            },
        )
    };
    let sessions = view.live_sessions().map_err(io::Error::other)?.into_iter();
    let leases = sessions
        .filter_map(|session| Some((session.id.as_lease()?, (session.ttl_ms / 1_000).cast_signed())))
        .collect();
    snapshot::write(
        view.meta().map_err(io::Error::other)?.revision.as_u64().cast_signed(),
        &serde_json::to_vec(manifest)?,
        &leases,
        keys,
        out,
    )
}
