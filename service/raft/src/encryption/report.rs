//! The report of a member's encryption keys, and the poll that collects it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use futures_util::future::join_all;
use holdfast_core::NodeId;
use holdfast_core::domain::KeyFingerprint;
use holdfast_peer::{CallChannel, Peer};
use holdfast_storage::record::RecordKind;
use tokio::time::Instant;

use super::conversion::ROOM_BYTES_MIN;
use crate::Handle;
use crate::codec::{Encoded, Malformed, PayloadReader, put_len, put_text};
use crate::replication::network::decode_response;

/// The request for a node's [`KeyReport`].
pub(crate) const KIND_KEYS: u8 = 0x58;

/// Connecting, the handshake and the call take four round trips.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The keys of a member. One that refuses the call has the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyReport {
    /// The cluster's key, as far as it has applied the log.
    pub key: Option<KeyFingerprint>,
    /// The keys in its file, in their order.
    pub offered: Vec<KeyFingerprint>,
    /// The keys without which it cannot start.
    pub needed: Vec<KeyFingerprint>,
    /// Whether all values in its files are encrypted.
    pub is_encrypted: bool,
    /// The disk space that it lacks for a conversion to its first key.
    pub lacking_bytes: u64,
    /// The current work of its conversion, or what that waits for.
    pub activity: String,
}

impl KeyReport {
    /// Returns the needed keys that its file lacks.
    pub fn missing(&self) -> Vec<KeyFingerprint> {
        self.needed.iter().copied().filter(|key| !self.offered.contains(key)).collect()
    }

    /// Returns whether its file asks for another key than the cluster has.
    pub fn awaits_change(&self) -> bool {
        self.offered.first().is_some_and(|first| Some(*first) != self.key)
    }

    /// Returns whether its files still have plaintext, or need another key than the cluster's.
    pub fn is_converting(&self) -> bool {
        self.key.is_some_and(|key| !self.is_encrypted || self.needed != [key])
    }
}

fn put_keys(out: &mut Vec<u8>, keys: &[KeyFingerprint]) {
    put_len(out, keys.len());
    keys.iter().for_each(|key| out.put_slice(&key.0));
}

fn read_keys(input: &mut PayloadReader) -> Result<Vec<KeyFingerprint>, Malformed> {
    (0..input.u32()?).map(|_| Ok(KeyFingerprint(input.u64()?.to_le_bytes()))).collect()
}

impl Encoded for KeyReport {
    const KIND: RecordKind = RecordKind { what: "key report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { key, offered, needed, is_encrypted, lacking_bytes, activity } = self;
        put_keys(out, key.as_slice());
        put_keys(out, offered);
        put_keys(out, needed);
        out.put_u8(u8::from(*is_encrypted));
        out.put_u64_le(*lacking_bytes);
        put_text(out, activity);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self {
            key: read_keys(input)?.pop(),
            offered: read_keys(input)?,
            needed: read_keys(input)?,
            is_encrypted: input.bool()?,
            lacking_bytes: input.u64()?,
            activity: input.text()?,
        })
    }
}

/// The reports of the members that responded to the latest poll.
#[derive(Default)]
pub(super) struct KeyPoll {
    started: Option<Instant>,
    reports: BTreeMap<NodeId, KeyReport>,
}

/// Returns `None` if the node does not respond.
pub(super) async fn request(peer: &Peer) -> Option<KeyReport> {
    let response = peer.call(CallChannel::Control, KIND_KEYS, Bytes::new(), REPORT_TIMEOUT).await.ok()?;
    Some(decode_response(&response).unwrap_or_default())
}

impl Handle {
    /// Returns this node's report, without its disk space.
    pub fn key_report(&self) -> KeyReport {
        let (log, state) = self.databases();
        // A failure is sticky.
        let _ = log.follow_key_file();
        let key = self.encryption_key();
        // The state's list is read first, because it gets shorter first.
        let list = state.key_list().including(&log.key_list());
        KeyReport {
            key,
            offered: self.offered_keys(),
            needed: Vec::from_iter(list.keys().chain(key).collect::<BTreeSet<_>>()),
            is_encrypted: !list.has_plaintext(),
            lacking_bytes: 0,
            activity: self.inner.encryption.activity.lock().clone(),
        }
    }

    /// Returns the keys that this node asks the cluster to use. While its data has no key, the loss of the file must not leave it in
    /// plaintext. Afterwards, that loss must show, because the node could not restart.
    pub(super) fn offered_keys(&self) -> Vec<KeyFingerprint> {
        let keys = self.inner.data.keys();
        if self.encryption_key().is_none() { keys.accepted() } else { keys.in_file() }
    }

    pub(crate) async fn key_report_with_space(&self) -> KeyReport {
        let report = self.key_report();
        if !report.awaits_change() {
            return report;
        }
        let state = self.inner.state.current();
        let growth = tokio::task::spawn_blocking(move || state.growth_by_encryption()).await.unwrap_or(0);
        let needed = growth + ROOM_BYTES_MIN;
        KeyReport { lacking_bytes: self.inner.data.space().lacking_for_data(needed), ..report }
    }

    /// Returns reports that were all made after this call began. Concurrent calls share one poll, so clients cannot crowd
    /// heartbeats out of the control connections.
    pub(super) async fn key_reports(&self) -> BTreeMap<NodeId, KeyReport> {
        let since = Some(Instant::now());
        let mut latest = self.inner.encryption.poll.lock().await;
        if latest.started <= since {
            let started = Some(Instant::now());
            *latest = KeyPoll { started, reports: self.poll_keys().await };
        }
        latest.reports.clone()
    }

    async fn poll_keys(&self) -> BTreeMap<NodeId, KeyReport> {
        let holders = self.key_holders();
        let pool = &self.inner.pool;
        let own = self.status().node;
        let reports = holders.iter().map(|(node, member)| async move {
            if *node == own {
                return Some((own, self.key_report_with_space().await));
            }
            // The pool may know a newer address than the membership does.
            let peer = pool.latest(*node).unwrap_or_else(|| pool.peer(*node, &member.peer));
            Some((*node, request(&peer).await?))
        });
        join_all(reports).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::KeyFingerprint;

    use super::KeyReport;
    use crate::codec;

    #[test]
    fn golden_bytes_of_a_report() {
        let key = KeyFingerprint(*b"12345678");
        let report = KeyReport {
            key: Some(key),
            offered: vec![KeyFingerprint(*b"abcdefgh"), key],
            needed: Vec::new(),
            is_encrypted: true,
            lacking_bytes: 7,
            activity: "x".to_owned(),
        };
        let record = codec::encode(&[], &report);
        let pinned =
            b"\x01\0\0\x0012345678\x02\0\0\0abcdefgh12345678\0\0\0\0\x01\x07\0\0\0\0\0\0\0\x01\0\0\0x";
        assert_eq!((record[0], &record[5..]), (1, &pinned[..]));
        assert_eq!(codec::decode(&[], &record), Ok(report));
    }
}
