//! Turns encryption at rest on, and rotates its key. Both are the same procedure.
//!
//! ```text
//!   key files ─▶ the leader polls all members ─▶ SetEncryptionKey ─▶ each member converts its own files
//!                (`report`, `status`)            (here)              (`conversion`)
//! ```
//!
//! All members need the same keys, because a snapshot travels as files. So the key changes only when every member has it, and no
//! member is added between that check and the entry.

mod conversion;
mod report;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_core::domain::{Command, KeyFingerprint};
use holdfast_core::{Member, NodeId};
use holdfast_runtime::scheduling::next_tick;
use holdfast_storage::encryption::join_keys;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep_until;

pub(crate) use self::report::KIND_KEYS;
use self::report::KeyPoll;
pub use self::report::KeyReport;
pub use self::status::{EncryptionStatus, MemberEncryption, MemberKeyState};
use crate::membership::level::level_of;
use crate::{Handle, MembershipError, ProposeError};

/// The interval at which a node compares its keys with the cluster's.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Waits for the next check. It shares its wake-up with the other periodic tasks.
async fn next_check() {
    sleep_until(next_tick(CHECK_PERIOD)).await;
}

/// The part of a node's encryption that only its memory has.
#[derive(Default)]
pub(crate) struct Encryption {
    /// The current work of the conversion, or what it waits for.
    activity: Mutex<String>,
    /// Held during a poll.
    poll: tokio::sync::Mutex<KeyPoll>,
    /// Whether this node is founding a cluster whose first entries set its key.
    is_founding: AtomicBool,
    /// The last change of the key that this node has made.
    changes: watch::Sender<Option<KeyChange>>,
}

/// A change of the cluster's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyChange {
    pub previous: Option<KeyFingerprint>,
    pub key: KeyFingerprint,
}

/// The reason why the cluster's key did not change.
#[derive(Debug, thiserror::Error)]
enum KeyChangeError {
    #[error("{0}")]
    Blocked(String),
    #[error(transparent)]
    Proposal(#[from] ProposeError),
}

impl Handle {
    /// Follows the key file and the cluster's key. Runs for the life of the node.
    pub async fn manage_encryption(self) {
        if self.inner.data.keys().has_file() {
            tokio::join!(
                self.convert_files(),
                self.while_leading(|_| self.propose_keys()),
                self.log_missing_keys()
            );
        } else {
            // It stops the node if the cluster gets a key.
            self.convert_files().await;
        }
    }

    /// Returns the cluster's key, as far as this node has applied the log. A standby shares no files, and has its own.
    pub fn encryption_key(&self) -> Option<KeyFingerprint> {
        if self.is_standby() {
            return self.inner.data.keys().first();
        }
        // A new member can begin with the state of a predecessor, whose key it does not need.
        if self.lineage().cluster_id != self.inner.data.cluster_id() {
            return None;
        }
        // A failed read stops the node.
        self.read(|view| view.encryption_key()).ok().flatten()
    }

    async fn log_missing_keys(&self) {
        let mut logged = Vec::new();
        loop {
            next_check().await;
            let missing = self.key_report().missing();
            if missing == logged {
                continue;
            }
            if missing.is_empty() {
                tracing::info!("the encryption key file has all needed keys again");
            } else {
                tracing::error!(
                    missing = join_keys(&missing),
                    "the encryption key file lacks a key that the data needs; this node cannot restart until it is in \
                     the file"
                );
            }
            logged = missing;
        }
    }

    /// Makes the first key of the members' files the cluster's key. A job of the leader.
    async fn propose_keys(&self) {
        let mut logged = String::new();
        loop {
            next_check().await;
            let first = self.offered_keys().first().copied();
            let Some(key) = first.filter(|key| Some(*key) != self.encryption_key()) else {
                logged.clear();
                continue;
            };
            match Box::pin(self.change_key(key)).await {
                Ok(()) => {}
                Err(KeyChangeError::Blocked(reason)) if reason != logged => {
                    tracing::warn!(%key, reason, "the cluster cannot use this encryption key yet");
                    logged = reason;
                }
                Err(error) => tracing::debug!(%error, "failed to change the encryption key; retrying"),
            }
        }
    }

    async fn change_key(&self, key: KeyFingerprint) -> Result<(), KeyChangeError> {
        // Checked without the lock first, so that a blocked change does not hold up new members.
        self.check_members_for_key(key).await?;

        let leader = self.status().leading.ok_or(ProposeError::NotLeading)?;
        let guard = self.exclude_new_members().await?;
        self.check_members_for_key(key).await?;
        let previous = self.encryption_key();
        if previous == Some(key) {
            return Ok(());
        }
        let command = Command::SetEncryptionKey { fingerprint: key };
        self.write_excluding(guard, leader, level_of(&command), command).await?;
        tracing::info!(%key, "changed the cluster's encryption key");
        self.inner.encryption.changes.send_replace(Some(KeyChange { previous, key }));
        Ok(())
    }

    /// Subscribes to the changes of the cluster's key that this node makes as the leader.
    pub fn watch_key_changes(&self) -> watch::Receiver<Option<KeyChange>> {
        self.inner.encryption.changes.subscribe()
    }

    /// Founds a cluster, and gives it this node's key before it takes any command or member.
    pub(crate) async fn found_with_key(
        &self,
        founding: impl Future<Output = Result<(), ProposeError>>,
    ) -> Result<(), ProposeError> {
        let Some(key) = self.inner.data.keys().first() else { return founding.await };
        self.inner.encryption.is_founding.store(true, Ordering::Relaxed);
        // The job can be dropped here, and a flag that stayed set would stop all writes.
        scopeguard::defer! { self.inner.encryption.is_founding.store(false, Ordering::Relaxed); }
        let founded = founding.await;
        if founded.is_ok() {
            // After a failure, the regular attempts go on, and report the cause.
            let _ = Box::pin(self.change_key(key)).await;
        }
        founded
    }

    /// Returns whether the first entries of a cluster are about to set its key.
    pub(crate) fn awaits_first_key(&self) -> bool {
        self.inner.encryption.is_founding.load(Ordering::Relaxed)
    }

    async fn check_members_for_key(&self, key: KeyFingerprint) -> Result<(), KeyChangeError> {
        let reports = self.key_reports().await;
        let status = EncryptionStatus::for_key(Some(key), &self.effective_members().await?, &reports);
        match status.members.iter().find(|member| member.state.blocks_change()) {
            Some(member) => Err(KeyChangeError::Blocked(member.to_string())),
            None => Ok(()),
        }
    }

    /// Polls all members. Needs no leader.
    pub async fn encryption_status(&self) -> EncryptionStatus {
        let reports = self.key_reports().await;
        EncryptionStatus::of(self.encryption_key(), &self.key_holders(), &reports)
    }

    /// Returns the nodes that share this node's keys: the members, or a standby alone.
    fn key_holders(&self) -> BTreeMap<NodeId, Member> {
        if !self.is_standby() {
            return self.status().membership.members.clone();
        }
        let own = self.inner.data.identity();
        BTreeMap::from([(own.node_id, Member { name: own.name, ..Member::default() })])
    }

    /// Checks that the nodes that are about to be added have every key that a member's snapshot can need, and that this node
    /// would send them no plaintext.
    pub(crate) async fn check_keys_of_joining(
        &self,
        nodes: &BTreeMap<NodeId, Member>,
    ) -> Result<(), MembershipError> {
        if self.awaits_first_key() {
            return Err(MembershipError::NotLeading);
        }
        let Some(key) = self.encryption_key() else { return Ok(()) };
        if self.inner.state.current().key_list().has_plaintext() {
            return Err(MembershipError::HasPlaintext);
        }
        let reports = self.key_reports().await;
        let in_use: BTreeSet<_> =
            reports.values().flat_map(|report| report.needed.iter().copied()).chain([key]).collect();

        let pool = &self.inner.pool;
        for (node, member) in nodes {
            let report = report::request(&pool.peer(*node, &member.peer)).await.unwrap_or_default();
            let missing: Vec<_> =
                in_use.iter().copied().filter(|key| !report.offered.contains(key)).collect();
            if !missing.is_empty() {
                pool.retain(|other| other != *node);
                return Err(MembershipError::KeyMissing {
                    name: member.name.clone(),
                    keys: join_keys(&missing),
                });
            }
        }
        Ok(())
    }
}
