//! The response to a standby's poll, and its encoding.

use bytes::{BufMut, Bytes};
use holdfast_core::domain::{Fault, View};
use holdfast_storage::record::{RecordError, RecordKind};

use crate::StateReader;
use crate::codec::{self, Encoded, Malformed, PayloadReader};
use crate::health::hash_tracker::HashReport;
use crate::types::AppendEntriesRequest;

/// The cluster from which a state or a batch comes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub cluster_id: String,
    pub history_id: u64,
    /// Whether it encrypts its files.
    pub is_encrypted: bool,
}

impl Origin {
    /// Returns that of a state, unless it is empty.
    pub fn of(view: &View<'_, StateReader<'_>>) -> Result<Option<Self>, Fault> {
        let meta = view.meta()?;
        let is_encrypted = view.encryption_key()?.is_some();
        Ok(meta.cluster_id.map(|cluster_id| Self { cluster_id, history_id: meta.history_id, is_encrypted }))
    }
}

/// A member's log after the standby's last entry.
#[derive(Debug, Clone)]
pub(super) enum Continuation {
    /// Applied entries, if any.
    Entries(AppendEntriesRequest),
    /// It no longer has the next entry.
    Purged,
    /// The cluster has another entry in that place, or none.
    Diverged,
}

/// The response to a poll.
#[derive(Debug, Clone)]
pub struct LogBatch {
    pub origin: Origin,
    /// An index that includes every write that was acknowledged before the poll arrived. It needs a quorum.
    pub confirmed: Option<u64>,
    pub(super) continuation: Continuation,
    pub(super) hashes: HashReport,
}

impl LogBatch {
    /// No batch is larger: it has one message of entries, which the largest entry can exceed.
    pub const BYTES_MAX: usize = holdfast_core::limits::TREE_ENTRY_BYTES_MAX + (4 << 20);

    /// Returns whether it has entries. They follow the standby's last one, which proves that both have the same history.
    pub const fn has_entries(&self) -> bool {
        matches!(&self.continuation, Continuation::Entries(request) if !request.entries.is_empty())
    }

    /// Returns whether the member's log may continue the standby's.
    pub const fn continues_log(&self) -> bool {
        matches!(self.continuation, Continuation::Entries(_))
    }

    pub fn encode(&self) -> Bytes {
        codec::encode(&[], self)
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// The bytes are truncated or damaged, or a newer build wrote them.
    pub fn decode(bytes: &Bytes) -> Result<Self, RecordError> {
        codec::decode(&[], bytes)
    }
}

impl Encoded for LogBatch {
    const KIND: RecordKind = RecordKind { what: "log batch", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { origin, confirmed, continuation, hashes } = self;
        codec::put_text(out, &origin.cluster_id);
        out.put_u64_le(origin.history_id);
        out.put_u8(u8::from(origin.is_encrypted));
        out.put_u8(u8::from(confirmed.is_some()));
        confirmed.iter().for_each(|index| out.put_u64_le(*index));
        match continuation {
            Continuation::Entries(request) => {
                let chunks = codec::encode_append(request);
                out.put_u32_le(0);
                codec::put_len(out, chunks.iter().map(Bytes::len).sum());
                chunks.iter().for_each(|chunk| out.put_slice(chunk));
            }
            Continuation::Purged => out.put_u32_le(1),
            Continuation::Diverged => out.put_u32_le(2),
        }
        hashes.write(out);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let origin =
            Origin { cluster_id: input.text()?, history_id: input.u64()?, is_encrypted: input.bool()? };
        let confirmed = input.option(PayloadReader::u64)?;
        let continuation = match input.u32()? {
            0 => {
                let length = input.u32()?;
                Continuation::Entries(codec::decode_append(&input.bytes(length)?).map_err(|_| Malformed)?)
            }
            1 => Continuation::Purged,
            2 => Continuation::Diverged,
            _ => return Err(Malformed),
        };
        Ok(Self { origin, confirmed, continuation, hashes: HashReport::read(input)? })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::NodeId;

    use super::*;
    use crate::types::{Entry, Payload, ProposalBytes, Vote, log_id};

    const VERSION_1: &str = "010840b285020000006575050000000000000001010900000000000000000000006c000000013e148107030000000000000007000000\
        00000000010102000000000000000700000000000000080000000000000001030000000000000007000000000000000900000000000000\
        010000000300000000000000070000000000000009000000000000000103000000707574000000000000000000";

    #[test]
    fn version_1_is_pinned_and_any_damage_is_detected() {
        let node = NodeId::new(7).unwrap();
        let entry =
            Entry { log_id: log_id(3, node, 9), payload: Payload::Normal(ProposalBytes("put".into())) };
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(3, node),
            prev_log_id: Some(log_id(2, node, 8)),
            leader_commit: Some(entry.log_id),
            entries: vec![entry],
        };
        let bytes = LogBatch {
            origin: Origin { cluster_id: "eu".to_owned(), history_id: 5, is_encrypted: true },
            confirmed: Some(9),
            continuation: Continuation::Entries(request),
            hashes: HashReport::default(),
        }
        .encode();

        assert_eq!(String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))), VERSION_1);
        assert_eq!(LogBatch::decode(&bytes).unwrap().encode(), bytes);
        for at in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1;
            assert!(LogBatch::decode(&damaged.into()).is_err(), "byte {at} was changed");
            assert!(LogBatch::decode(&bytes.slice(..at)).is_err(), "it ends at byte {at}");
        }
    }
}
