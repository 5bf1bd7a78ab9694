//! The file of `etcdctl snapshot save`, as etcd 3.4 to 3.6 write it: a bbolt database, followed by its SHA-256.
//!
//! | Bucket | Key | Value |
//! |---|---|---|
//! | `key` | revision, `_`, position within it, and `t` for a delete | [`KeyValue`] |
//! | `lease` | lease ID | its ID and TTL |
//! | `meta` | a name | the compacted revision, Raft's position, and the access mode if Holdfast wrote it |
//! | `alarm` | a member and its alarm | empty |
//! | `authUsers`, `authRoles` | a name | not read |

mod bolt;

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Read, Write};

use prost::Message;
use sha2::{Digest, Sha256};

pub use self::bolt::{MAGIC_END, has_magic};
use self::bolt::{Reader, Writer, damaged};
use crate::KeyValue;

const HASH_BYTES: usize = 32;
const ALARM_CORRUPT: i32 = 2;
/// etcd ignores a name that it does not know.
const MANIFEST: &str = "holdfastManifest";
const COMPACTED: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];

#[derive(Message)]
struct Lease {
    #[prost(int64, tag = 1)]
    id: i64,
    #[prost(int64, tag = 2)]
    ttl: i64,
}

#[derive(Message)]
struct Alarm {
    #[prost(int32, tag = 2)]
    kind: i32,
}

/// Copies a snapshot and verifies its checksum, which it returns. `progress` receives the number of bytes read.
pub fn copy_verified(
    mut from: impl Read,
    mut to: impl Write,
    mut progress: impl FnMut(u64),
) -> io::Result<[u8; HASH_BYTES]> {
    let mut hash = Sha256::new();
    let mut buffer = Vec::new();
    let mut total = 0;
    while let read @ 1.. = from.by_ref().take(1 << 20).read_to_end(&mut buffer)? {
        let content = buffer.drain(..buffer.len().saturating_sub(HASH_BYTES));
        hash.update(content.as_slice());
        to.write_all(content.as_slice())?;
        total += read as u64;
        progress(total);
    }
    if total % 512 != HASH_BYTES as u64 {
        return Err(io::Error::other(format!(
            "the etcd snapshot ends after {total} bytes without its checksum: it is truncated, or a copy of etcd's database \
             file; use the file of `etcdctl snapshot save`"
        )));
    }
    let hash: [u8; HASH_BYTES] = hash.finalize().into();
    if hash == *buffer { Ok(hash) } else { Err(damaged("its SHA-256 does not match")) }
}

/// The database of a snapshot.
pub struct Snapshot(Reader);

fn revision_of(bytes: &[u8]) -> io::Result<i64> {
    let revision = bytes.first_chunk().map(|main| i64::from_be_bytes(*main));
    revision
        .filter(|revision| *revision >= 0 && matches!(bytes.len(), 17 | 18))
        .ok_or_else(|| damaged("a revision is invalid"))
}

fn revision_key(revision: i64, position: i64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &position.to_be_bytes()].concat()
}

impl Snapshot {
    /// Opens a database. `read_at` fills a buffer from an offset of it.
    pub fn open(read_at: impl Fn(&mut [u8], u64) -> io::Result<()> + 'static) -> io::Result<Self> {
        let reader = Reader::open(Box::new(read_at))?;
        if reader.has("key") && reader.has("meta") {
            Ok(Self(reader))
        } else {
            Err(damaged("it has no bucket of keys"))
        }
    }

    /// Returns the store's revision.
    pub fn revision(&self) -> io::Result<i64> {
        let mut newest = 1;
        self.0.each_backwards("key", &mut |key, _| {
            newest = revision_of(key)?;
            Ok(false)
        })?;
        // A compaction may have removed the last revision, if that was a delete.
        self.0.each_backwards("meta", &mut |key, value| {
            if COMPACTED.iter().any(|name| name.as_bytes() == key) {
                newest = newest.max(revision_of(value)?);
            }
            Ok(true)
        })?;
        Ok(newest)
    }

    /// Returns the description of the cluster that wrote it, unless that was etcd.
    pub fn manifest(&self) -> io::Result<Option<Vec<u8>>> {
        let mut manifest = None;
        self.0.each_backwards("meta", &mut |key, value| {
            manifest = (key == MANIFEST.as_bytes()).then(|| value.to_vec());
            Ok(manifest.is_none())
        })?;
        Ok(manifest)
    }

    /// Returns the TTL in seconds of each lease.
    pub fn leases(&self) -> io::Result<BTreeMap<i64, i64>> {
        let mut leases = BTreeMap::new();
        self.0.each_backwards("lease", &mut |_, value| {
            let Lease { id, ttl } = Lease::decode(value).map_err(damaged)?;
            leases.insert(id, ttl);
            Ok(true)
        })?;
        Ok(leases)
    }

    /// Returns whether the alarm CORRUPT is raised for any member.
    pub fn has_corrupt_alarm(&self) -> io::Result<bool> {
        let mut is_raised = false;
        self.0.each_backwards("alarm", &mut |key, _| {
            is_raised |= Alarm::decode(key).is_ok_and(|alarm| alarm.kind == ALARM_CORRUPT);
            Ok(true)
        })?;
        Ok(is_raised)
    }

    /// Returns the names of the users, and those of the roles.
    pub fn users_and_roles(&self) -> io::Result<[Vec<String>; 2]> {
        let mut names = [Vec::new(), Vec::new()];
        for (bucket, names) in ["authUsers", "authRoles"].into_iter().zip(&mut names) {
            self.0.each_backwards(bucket, &mut |name, _| {
                names.push(String::from_utf8_lossy(name).into_owned());
                Ok(true)
            })?;
            names.reverse();
        }
        Ok(names)
    }

    /// Visits the newest version of each key that exists.
    pub fn each_key(&self, mut visit: impl FnMut(KeyValue) -> io::Result<()>) -> io::Result<()> {
        let mut seen = HashSet::new();
        self.0.each_backwards("key", &mut |revision, value| {
            let item = KeyValue::decode(value).map_err(damaged)?;
            let is_newest = seen.insert(Sha256::digest(&item.key).first_chunk::<16>().copied());
            // `etcdutl snapshot restore --bump-revision` leaves a row without a key.
            if is_newest && revision.get(17) != Some(&b't') && !item.key.is_empty() {
                visit(item)?;
            }
            Ok(true)
        })
    }
}

/// Writes a snapshot of the store at `revision`. `out` receives each piece with the bytes of the database that follow it.
///
/// `keys` returns the keys in the order of their `mod_revision`. The first page states the size of the file, so it is
/// called twice: first with `false`, when only the lengths of the values matter.
pub fn write<K: Iterator<Item = io::Result<KeyValue>>>(
    revision: i64,
    manifest: &[u8],
    leases: &BTreeMap<i64, i64>,
    keys: impl Fn(bool) -> K,
    mut out: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let (start, mut left) = write_buckets(revision, manifest, leases, keys(false), &mut |_| Ok(()))?;
    let mut hash = Sha256::new();
    let mut emit = |bytes: &[u8]| {
        hash.update(bytes);
        left = left.saturating_sub(bytes.len() as u64);
        out(bytes, left)
    };
    emit(&start)?;
    if write_buckets(revision, manifest, leases, keys(true), &mut emit)?.0 != start {
        return Err(io::Error::other("the keys changed while the snapshot was written"));
    }
    out(&hash.finalize(), 0)
}

fn write_buckets(
    revision: i64,
    manifest: &[u8],
    leases: &BTreeMap<i64, i64>,
    keys: impl Iterator<Item = io::Result<KeyValue>>,
    out: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<(Vec<u8>, u64)> {
    let mut writer = Writer::new(out);
    let keys = keys.zip(0..).map(|(item, position)| {
        item.map(|item| (revision_key(item.mod_revision, position), item.encode_to_vec()))
    });
    // etcd's tools take the revision from the last row. This one deletes the empty key, which cannot exist.
    let last = ([revision_key(revision, i64::MAX - 1), b"t".to_vec()].concat(), Vec::new());
    writer.bucket("key", keys.chain([Ok(last)]))?;
    let leases = leases
        .iter()
        .map(|(id, ttl)| (id.to_be_bytes().to_vec(), Lease { id: *id, ttl: *ttl }.encode_to_vec()));
    writer.bucket("lease", leases.collect::<BTreeMap<_, _>>().into_iter().map(Ok))?;
    // etcd lets clients watch from its compacted revision, so that must be one without changes.
    let compacted = revision_key(revision + 1, 0);
    let one = 1_u64.to_be_bytes();
    let meta: [(&str, &[u8]); 6] = [
        ("confState", br#"{"voters":[1],"auto_leave":false}"#),
        ("consistent_index", &one),
        (COMPACTED[0], &compacted),
        (MANIFEST, manifest),
        (COMPACTED[1], &compacted),
        ("term", &one),
    ];
    writer.bucket("meta", meta.into_iter().map(|(name, value)| Ok((name.into(), value.to_vec()))))?;
    for name in ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed"] {
        writer.bucket(name, std::iter::empty())?;
    }
    writer.finish()
}
