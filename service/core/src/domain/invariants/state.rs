//! The whole state, decoded.

use crate::domain::history::{ClusterHistory, Retention};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

use super::{Invariant, Violations};
use crate::access::{Subject, SubjectPattern};
use crate::domain::access::policy::PolicyRow;
use crate::domain::access::usage::{AccountReplay, AccountUsage, NamespaceBytes};
use crate::domain::apply_batch::RemovedNode;
use crate::domain::event_log::LoggedEvent;
use crate::domain::keys::compaction::Superseded;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::keys::note::NoteRow;
use crate::domain::locks::claim::{Claim, KnownClaim};
use crate::domain::locks::election::ElectionValue;
use crate::domain::locks::hold::Holds;
use crate::domain::locks::holders::Grant;
use crate::domain::locks::lock::{Lock, PositionRow};
use crate::domain::locks::revocation::RevokedGrant;
use crate::domain::namespace::Namespace;
use crate::domain::replay::{Replay, ReplayAge};
use crate::domain::sessions::session::Session;
use crate::domain::sessions::tombstone::{Age, ClaimTombstone, SessionTombstone};
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::versions::{Conversion, Revisions};
use crate::domain::znode::rows::{Tree, TreeSession, Znode};
use crate::domain::{
    ClaimRef, Fault, LockRef, Meta, Schema, SchemaRevisions, SessionCredential, Table, Tables, tables::record,
};
use crate::limits::PAGE_ROWS_MAX;
use crate::{ClaimId, ConfigKey, FencingToken, LogTime, NamespaceName, NodeId, Revision, SessionId};

/// A config key in its namespace.
pub(super) type ConfigRef = (NamespaceName, ConfigKey);

/// Every row of every table.
#[derive(Debug, Default)]
pub(super) struct DecodedState {
    pub(super) meta: Meta,
    pub(super) namespaces: BTreeMap<NamespaceName, Namespace>,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    /// The claims of sessions, both inline and in groups.
    pub(super) session_claims: BTreeSet<(SessionId, ClaimRef)>,
    pub(super) session_groups: Vec<SessionGroup>,
    pub(super) session_tombstones: BTreeMap<SessionId, SessionTombstone>,
    pub(super) locks: BTreeMap<LockRef, Lock>,
    /// The holders of locks, both inline and in rows of their own.
    pub(super) holders: BTreeMap<(LockRef, FencingToken), ClaimId>,
    pub(super) holder_rows: BTreeSet<(LockRef, FencingToken)>,
    pub(super) queues: BTreeMap<(LockRef, Revision), ClaimId>,
    pub(super) claims: BTreeMap<ClaimRef, Claim>,
    pub(super) claim_tombstones: BTreeMap<ClaimRef, ClaimTombstone>,
    pub(super) session_claim_tombstones: BTreeSet<(SessionId, Revision, ClaimRef)>,
    pub(super) ages: Vec<Age>,
    pub(super) lock_delays: BTreeSet<(LogTime, LockRef)>,
    pub(super) holds: BTreeMap<LockRef, Holds>,
    pub(super) queued_holds: BTreeMap<ClaimRef, u64>,
    /// By row key, like the next one.
    pub(super) revocations: BTreeMap<Vec<u8>, RevokedGrant>,
    pub(super) session_revocations: BTreeMap<Vec<u8>, RevokedGrant>,
    pub(super) heads: BTreeMap<ConfigRef, ConfigHead>,
    pub(super) versions: BTreeMap<ConfigRef, BTreeMap<Revision, ConfigVersion>>,
    /// Those of them that are in the version log.
    pub(super) logged: BTreeSet<(ConfigRef, Revision)>,
    /// The rows of `ConfigVersion`, with their revisions if they are pages.
    pub(super) version_rows: BTreeMap<(ConfigRef, Revision), Option<Revisions>>,
    pub(super) conversion: Option<Conversion>,
    pub(super) replays: BTreeMap<[u8; 32], Replay>,
    pub(super) replay_ages: BTreeMap<u64, ReplayAge>,
    pub(super) removed_nodes: BTreeMap<NodeId, RemovedNode>,
    pub(super) changes: BTreeSet<(Revision, ConfigRef)>,
    pub(super) superseded: BTreeMap<(Revision, ConfigRef), Superseded>,
    pub(super) prunable: BTreeSet<(Revision, ConfigRef)>,
    pub(super) session_keys: BTreeSet<(SessionId, ConfigRef)>,
    pub(super) events: BTreeMap<(Revision, u32), LoggedEvent>,
    pub(super) election_values: BTreeMap<LockRef, ElectionValue>,
    pub(super) policy: BTreeMap<Vec<u8>, PolicyRow>,
    pub(super) owners: BTreeMap<SessionId, Subject>,
    /// Row keys, like those of the next two.
    pub(super) owned_sessions: BTreeSet<Vec<u8>>,
    pub(super) accounts: BTreeMap<Vec<u8>, AccountUsage>,
    pub(super) account_replays: BTreeMap<Vec<u8>, AccountReplay>,
    pub(super) replay_accounts: BTreeMap<u64, SubjectPattern>,
    pub(super) namespace_bytes: BTreeMap<NamespaceName, NamespaceBytes>,
    pub(super) notes: BTreeMap<Revision, NoteRow>,
    pub(super) schemas: BTreeMap<NamespaceName, SchemaRevisions>,
    /// By row key.
    pub(super) schema_documents: BTreeMap<Vec<u8>, Schema>,
    pub(super) etcd_floors: BTreeMap<NamespaceName, Revision>,
    pub(super) retentions: BTreeMap<NamespaceName, Retention>,
    pub(super) compacted: BTreeMap<NamespaceName, Revision>,
    pub(super) releases: BTreeMap<Vec<u8>, crate::domain::Releases>,
    pub(super) release_keys: BTreeMap<Revision, u64>,
    pub(super) released_prefixes: BTreeMap<NamespaceName, BTreeMap<String, u64>>,
    pub(super) rollouts: Vec<(NamespaceName, String)>,
    pub(super) rollout_progress: BTreeMap<Vec<u8>, crate::domain::RolloutProgress>,
    pub(super) rollout_options: BTreeMap<Vec<u8>, crate::domain::RolloutOptions>,
    pub(super) rollout_histories: BTreeMap<Vec<u8>, Vec<crate::domain::RolloutEvent>>,
    pub(super) trees: BTreeMap<NamespaceName, Tree>,
    pub(super) znodes: BTreeMap<Vec<u8>, Znode>,
    pub(super) child_lists: BTreeMap<Vec<u8>, String>,
    pub(super) znode_ttls: BTreeMap<Vec<u8>, crate::domain::znode::rows::Ttl>,
    pub(super) due_containers: BTreeSet<Vec<u8>>,
    pub(super) tree_sessions: BTreeSet<i64>,
    pub(super) tree_credentials: BTreeSet<i64>,
}

/// A row of claims that a session owns.
#[derive(Debug)]
pub(super) struct SessionGroup {
    pub(super) row: Vec<u8>,
    pub(super) session: SessionId,
    pub(super) claims: BTreeSet<ClaimRef>,
}

impl DecodedState {
    /// Reads all tables. An unreadable row is recorded as a violation and skipped.
    pub(super) fn read(tables: &impl Tables, violations: &mut Violations) -> Self {
        let mut state = Self::default();
        for table in Table::ALL {
            if let Err(fault) = each_row(tables, table, |key, value| {
                if let Err(fault) = state.add(table, key, value) {
                    violations.expect(false, Invariant::RowsReadable, || fault.to_string());
                }
            }) {
                violations.expect(false, Invariant::RowsReadable, || fault.to_string());
            }
        }
        state
    }

    fn add(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        let mut k = KeyReader::new(table, key);
        let row = RawRow { table, key, value };
        match table {
            Table::Meta => self.meta = row.open()?,
            Table::Namespace => drop(self.namespaces.insert(k.last_namespace()?, row.open()?)),
            Table::Session => {
                let id = k.last_session()?;
                let session = row.open::<Session>()?;
                self.session_claims
                    .extend(session.claims.near.iter().map(|claim| (id.clone(), claim.clone())));
                self.sessions.insert(id, session);
            }
            Table::SessionClaim => {
                let session = k.session()?;
                let claims = row.open::<BTreeSet<ClaimRef>>()?;
                k.byte()?;
                k.end()?;
                self.session_claims.extend(claims.iter().map(|claim| (session.clone(), claim.clone())));
                self.session_groups.push(SessionGroup { row: key.to_vec(), session, claims });
            }
            Table::SessionTombstone => {
                self.session_tombstones.insert(k.last_session()?, row.open()?);
            }
            Table::Lock => {
                let lock_ref = k.last_lock()?;
                let lock = row.open::<Lock>()?;
                for Grant { token, claim } in &lock.holders.first {
                    self.holders.insert((lock_ref.clone(), *token), claim.clone());
                }
                self.locks.insert(lock_ref, lock);
            }
            Table::Holder => {
                let place = (k.lock()?, FencingToken::of_grant(k.revision()?));
                k.end()?;
                self.holder_rows.insert(place.clone());
                self.holders.insert(place, row.open::<PositionRow>()?.claim);
            }
            Table::Queue => {
                let place = (k.lock()?, k.revision()?);
                k.end()?;
                self.queues.insert(place, row.open::<PositionRow>()?.claim);
            }
            Table::Claim => match row.open()? {
                KnownClaim::Live(claim) => drop(self.claims.insert(k.last_claim()?, claim)),
                KnownClaim::Ended(ended) => drop(self.claim_tombstones.insert(k.last_claim()?, ended)),
            },
            Table::SessionClaimTombstone => {
                row.open::<()>()?;
                self.session_claim_tombstones.insert((k.session()?, k.revision()?, k.last_claim()?));
            }
            Table::Age => {
                row.open::<()>()?;
                self.ages.push(Age::of_key(key)?);
            }
            Table::LockDelay => {
                row.open::<()>()?;
                self.lock_delays.insert((k.time()?, k.last_lock()?));
            }
            Table::Hold => drop(self.holds.insert(k.last_lock()?, row.open()?)),
            Table::QueuedHold => drop(self.queued_holds.insert(k.last_claim()?, row.open()?)),
            Table::Revocation => drop(self.revocations.insert(key.to_vec(), row.open()?)),
            Table::SessionRevocation => drop(self.session_revocations.insert(key.to_vec(), row.open()?)),
            Table::ProvisionalClaim => row.open::<()>().and(k.last_claim()).map(drop)?,
            Table::ConfigHead => drop(self.heads.insert(k.last_config()?, row.open()?)),
            Table::ConfigVersion => {
                let config = k.config()?;
                let revision = k.revision()?;
                k.end()?;
                let page = Revisions::of_page(key, value)?;
                if page.is_none() {
                    self.versions.entry(config.clone()).or_default().insert(revision, row.open()?);
                }
                self.version_rows.insert((config, revision), page);
            }
            Table::VersionLog => {
                let revision = k.revision()?;
                let config = k.last_config()?;
                self.versions.entry(config.clone()).or_default().insert(revision, row.open()?);
                self.logged.insert((config, revision));
            }
            Table::Conversion => self.conversion = Some(row.open()?),
            Table::Replay => {
                let scope = <[u8; 32]>::try_from(key).map_err(|_| k.damaged())?;
                self.replays.insert(scope, row.open()?);
            }
            Table::ReplayAge => {
                let sequence = k.number()?;
                k.end()?;
                self.replay_ages.insert(sequence, row.open()?);
            }
            Table::RemovedNode => {
                let id = k.node()?;
                k.end()?;
                self.removed_nodes.insert(id, row.open()?);
            }
            Table::ConfigChange => {
                row.open::<()>()?;
                self.changes.insert((k.revision()?, k.last_config()?));
            }
            Table::Superseded => {
                let place = (k.revision()?, k.last_config()?);
                self.superseded.insert(place, row.open()?);
            }
            Table::Prunable => {
                row.open::<()>()?;
                self.prunable.insert((k.revision()?, k.last_config()?));
            }
            Table::SessionKey => {
                row.open::<()>()?;
                self.session_keys.insert((k.session()?, k.last_config()?));
            }
            Table::Event => {
                let place = (k.revision()?, k.ordinal()?);
                k.end()?;
                self.events.insert(place, row.open()?);
            }
            Table::EventChunk => {
                let events =
                    crate::domain::event_chunk::decode(key, value, self.meta.events_compacted_revision)?;
                if events.is_empty() {
                    return Err(Fault::damaged(table, key, "all its events are dropped"));
                }
                self.events.extend(
                    (0..).zip(events).map(|(ordinal, (revision, event))| ((revision, ordinal), event)),
                );
            }
            Table::ElectionValue => drop(self.election_values.insert(k.last_lock()?, row.open()?)),
            Table::Policy => drop(self.policy.insert(key.to_vec(), row.open()?)),
            Table::SessionOwner => drop(self.owners.insert(k.last_session()?, row.open()?)),
            Table::OwnedSession => {
                row.open::<()>()?;
                self.owned_sessions.insert(key.to_vec());
            }
            Table::AccountUsage => drop(self.accounts.insert(key.to_vec(), row.open()?)),
            Table::NamespaceBytes => drop(self.namespace_bytes.insert(k.last_namespace()?, row.open()?)),
            Table::AccountReplay => drop(self.account_replays.insert(key.to_vec(), row.open()?)),
            Table::Note => {
                let revision = k.revision()?;
                k.end()?;
                self.notes.insert(revision, row.open()?);
            }
            Table::Schemas => drop(self.schemas.insert(k.last_namespace()?, row.open()?)),
            Table::SchemaDocument => drop(self.schema_documents.insert(key.to_vec(), row.open()?)),
            Table::Retention if key.is_empty() => row.open::<ClusterHistory>().map(drop)?,
            Table::Retention => drop(self.retentions.insert(k.last_namespace()?, row.open()?)),
            Table::Compacted => drop(self.compacted.insert(k.last_namespace()?, row.open()?)),
            Table::CompactedFolder => row.open::<Revision>().map(drop)?,
            Table::Releases => drop(self.releases.insert(key.to_vec(), row.open()?)),
            Table::ReleaseItems => drop(
                self.release_keys
                    .insert(k.revision()?, row.open::<Vec<crate::domain::ConfigItem>>()?.len() as u64),
            ),
            Table::ReleasedPrefixes if key.is_empty() => row.open::<Revision>().map(drop)?,
            Table::ReleasedPrefixes => drop(self.released_prefixes.insert(k.last_namespace()?, row.open()?)),
            Table::Rollout => self.rollouts.push(row.open()?),
            Table::RolloutProgress => drop(self.rollout_progress.insert(key.to_vec(), row.open()?)),
            Table::RolloutOptions => drop(self.rollout_options.insert(key.to_vec(), row.open()?)),
            Table::RolloutHistory => drop(self.rollout_histories.insert(key.to_vec(), row.open()?)),
            Table::SecretPrefixes => drop(row.open::<Vec<String>>()?),
            Table::Encryption => row.open::<crate::domain::KeyFingerprint>().map(drop)?,
            Table::OperatingState => row.open::<crate::domain::OperatingState>().map(drop)?,
            Table::Succession => row.open::<crate::domain::Succession>().map(drop)?,
            Table::LongestLease => row.open::<crate::domain::LeaseRecord>().map(drop)?,
            Table::Tree => drop(self.trees.insert(k.last_namespace()?, row.open()?)),
            Table::Znode => drop(self.znodes.insert(key.to_vec(), row.open()?)),
            Table::ZnodeTtl => drop(self.znode_ttls.insert(key.to_vec(), row.open()?)),
            Table::EtcdNamespace => row.open::<NamespaceName>().map(drop)?,
            Table::ZnodeChildren => drop(self.child_lists.insert(key.to_vec(), row.open()?)),
            Table::DueContainer => self.due_containers.extend([row.open().map(|()| key.to_vec())?]),
            Table::TreeSession => {
                self.tree_sessions.extend([row.open::<TreeSession>().and(k.number())?.cast_signed()])
            }
            Table::TreeCredential => {
                row.open::<SessionCredential>()?;
                self.tree_credentials.insert(k.number()?.cast_signed());
            }
            Table::EtcdFloor => drop(self.etcd_floors.insert(k.last_namespace()?, row.open()?)),
            Table::EtcdMember => drop((k.node()?, row.open::<String>()?)),
            Table::ReplayAccount => {
                let sequence = k.number()?;
                k.end()?;
                self.replay_accounts.insert(sequence, row.open()?);
            }
        }
        Ok(())
    }

    /// Counts the holder or queue rows of a lock.
    pub(super) fn rows_of<N: Ord>(places: &BTreeMap<(LockRef, N), ClaimId>, lock: &LockRef) -> u64 {
        places.keys().filter(|(of, _)| of == lock).count() as u64
    }
}

/// An undecoded row with its table and key.
struct RawRow<'r> {
    table: Table,
    key: &'r [u8],
    value: &'r [u8],
}

impl RawRow<'_> {
    fn open<R: DeserializeOwned>(&self) -> Result<R, Fault> {
        record::open(self.table, self.key, self.value)
    }
}

fn each_row(tables: &impl Tables, table: Table, mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), Fault> {
    let mut range = KeyRange::all();
    loop {
        let rows = record::rows(tables, table, &range, PAGE_ROWS_MAX)?;
        for (key, value) in &rows {
            visit(key, value);
        }
        match rows.into_iter().next_back() {
            Some((key, _)) => range = range.after(key),
            None => return Ok(()),
        }
    }
}
