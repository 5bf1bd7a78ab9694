//! The encodings of all openraft types that are stored or sent to peers.
//!
//! Each is a record of a [`RecordKind`]: version, checksum, payload. Payloads are encoded explicitly, with fixed-width
//! little-endian integers, so that only this file defines the bytes of version 1. A golden file pins an example of
//! each, and any change needs a new version.
//!
//! Proposals are never re-encoded. [`encode_append`] returns a request as chunks that share the log's buffers, and
//! decoding slices the proposals out of the received frame.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use holdfast_core::domain::{Level, Proposal};
use holdfast_core::{Member, NodeId, Suffrage};
use holdfast_storage::record::{HEADER_LEN, RecordError, RecordKind};
use openraft::raft::{StreamAppendError, TransferLeaderError};

use crate::membership::level::supported_level;
use crate::types::{
    AppendEntriesRequest, AppendEntriesResponse, Entry, LeaderId, LogId, Membership, Payload, ProposalBytes,
    SnapshotMeta, SnapshotResponse, StoredMembership, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, Vote, VoteRequest, VoteResponse,
};

/// A row of the log. Its version is the cluster level of its entry: a build that lacks the level refuses to open the log,
/// from the moment at which the entry is in it.
pub(crate) const ENTRY: RecordKind = RecordKind { what: "log entry", version: 1 };

/// Returns the kind of the newest log rows that this process reads.
pub(crate) fn newest_entry_kind() -> RecordKind {
    ENTRY.with_version(supported_level().format())
}

/// Returns the cluster level that an entry needs. A malformed proposal is reported when it is applied.
pub(crate) fn entry_level(entry: &Entry) -> Level {
    match &entry.payload {
        Payload::Normal(ProposalBytes(proposal)) => Proposal::level_of(proposal).unwrap_or(Level::FIRST),
        Payload::Blank | Payload::Membership(_) => Level::FIRST,
    }
}

/// A type with a storage or wire encoding.
pub(crate) trait Encoded: Sized {
    /// The record's name in error messages, and its version.
    const KIND: RecordKind;

    /// Appends the payload.
    fn write(&self, out: &mut Vec<u8>);

    /// Reads the payload. [`decode`] checks that no bytes remain.
    fn read(input: &mut PayloadReader) -> Result<Self, Malformed>;
}

/// Encodes a record. The checksum also covers `key`, which is the row's key on disk and empty on the wire.
pub(crate) fn encode<T: Encoded>(key: &[u8], value: &T) -> Bytes {
    T::KIND.seal(key, |out| value.write(out)).into()
}

/// The inverse of [`encode`].
///
/// # Errors
/// [`RecordError`] when the record is damaged or newer than this build.
pub(crate) fn decode<T: Encoded>(key: &[u8], record: &Bytes) -> Result<T, RecordError> {
    let mut input = PayloadReader(T::KIND.open(key, record)?);
    match T::read(&mut input) {
        Ok(value) if input.0.is_empty() => Ok(value),
        Ok(_) | Err(Malformed) => Err(T::KIND.damaged(None)),
    }
}

/// The payload is not what its version prescribes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Malformed;

/// The unread part of a payload.
#[derive(Debug)]
pub(crate) struct PayloadReader(Bytes);

impl PayloadReader {
    /// Takes all remaining bytes.
    pub(crate) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.0)
    }
}

impl PayloadReader {
    fn u8(&mut self) -> Result<u8, Malformed> {
        self.0.try_get_u8().map_err(|_| Malformed)
    }

    pub(super) fn u32(&mut self) -> Result<u32, Malformed> {
        self.0.try_get_u32_le().map_err(|_| Malformed)
    }

    pub(super) fn u64(&mut self) -> Result<u64, Malformed> {
        self.0.try_get_u64_le().map_err(|_| Malformed)
    }

    pub(super) fn bool(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed),
        }
    }

    pub(super) fn bytes(&mut self, len: u32) -> Result<Bytes, Malformed> {
        let len = usize::try_from(len).map_err(|_| Malformed)?;
        if self.0.len() < len { Err(Malformed) } else { Ok(self.0.split_to(len)) }
    }

    pub(super) fn text(&mut self) -> Result<String, Malformed> {
        let len = self.u32()?;
        String::from_utf8(self.bytes(len)?.into()).map_err(|_| Malformed)
    }

    pub(super) fn node(&mut self) -> Result<NodeId, Malformed> {
        NodeId::new(self.u64()?).map_err(|_| Malformed)
    }

    /// Reads the node of a leader id. Zero means no leader, as in openraft's first entry and first vote.
    fn leader_node(&mut self) -> Result<NodeId, Malformed> {
        match self.u64()? {
            0 => Ok(NodeId::default()),
            id => NodeId::new(id).map_err(|_| Malformed),
        }
    }

    fn leader_id(&mut self) -> Result<LeaderId, Malformed> {
        Ok(LeaderId { term: self.u64()?, node_id: self.leader_node()? })
    }

    pub(super) fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Malformed> {
        if self.bool()? { read(self).map(Some) } else { Ok(None) }
    }
}

/// Lengths and counts are far below 2^32: an entry is at most 2 MiB and a request holds a bounded number of them.
pub(super) fn put_len(out: &mut Vec<u8>, len: usize) {
    out.put_u32_le(u32::try_from(len).expect("a record is far smaller than 4 GiB"));
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_len(out, text.len());
    out.put_slice(text.as_bytes());
}

fn put_leader_id(out: &mut Vec<u8>, leader: &LeaderId) {
    out.put_u64_le(leader.term);
    out.put_u64_le(leader.node_id.as_u64());
}

fn put_option<T: Encoded>(out: &mut Vec<u8>, value: Option<&T>) {
    out.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        value.write(out);
    }
}

impl Encoded for LogId {
    const KIND: RecordKind = RecordKind { what: "log id", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_leader_id(out, &self.leader_id);
        out.put_u64_le(self.index);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self::new(input.leader_id()?, input.u64()?))
    }
}

impl Encoded for Vote {
    const KIND: RecordKind = RecordKind { what: "vote", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_leader_id(out, &self.leader_id);
        out.put_u8(u8::from(self.committed));
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self { leader_id: input.leader_id()?, committed: input.bool()? })
    }
}

impl Encoded for Membership {
    const KIND: RecordKind = RecordKind { what: "membership", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_len(out, self.get_joint_config().len());
        for voters in self.get_joint_config() {
            put_len(out, voters.len());
            for id in voters {
                out.put_u64_le(id.as_u64());
            }
        }
        put_len(out, self.nodes().count());
        for (id, Member { name, api, peer, gossip, suffrage }) in self.nodes() {
            out.put_u64_le(id.as_u64());
            for text in [name, api, peer, gossip] {
                put_text(out, text);
            }
            out.put_u8(match suffrage {
                Suffrage::Voter => 0,
                Suffrage::Observer => 1,
            });
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let mut configs = Vec::new();
        for _ in 0..input.u32()? {
            let mut voters = BTreeSet::new();
            for _ in 0..input.u32()? {
                voters.insert(input.node()?);
            }
            configs.push(voters);
        }
        let mut nodes = BTreeMap::new();
        for _ in 0..input.u32()? {
            let id = input.node()?;
            let member = Member {
                name: input.text()?,
                api: input.text()?,
                peer: input.text()?,
                gossip: input.text()?,
                suffrage: if input.bool()? { Suffrage::Observer } else { Suffrage::Voter },
            };
            nodes.insert(id, member);
        }
        Self::new(configs, nodes).map_err(|_| Malformed)
    }
}

impl Encoded for StoredMembership {
    const KIND: RecordKind = RecordKind { what: "stored membership", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_option(out, self.log_id().as_ref());
        self.membership().write(out);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self::new(input.option(LogId::read)?, Membership::read(input)?))
    }
}

impl Encoded for SnapshotMeta {
    const KIND: RecordKind = RecordKind { what: "snapshot metadata", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_option(out, self.last_log_id.as_ref());
        self.last_membership.write(out);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self { last_log_id: input.option(LogId::read)?, last_membership: StoredMembership::read(input)? })
    }
}

// === entries ===

const BLANK: u8 = 0;
const NORMAL: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// Appends what precedes the body and returns the body: the proposal's own bytes, or an encoded membership.
fn write_entry_head(entry: &Entry, out: &mut Vec<u8>) -> Bytes {
    entry.log_id.write(out);
    match &entry.payload {
        Payload::Blank => {
            out.put_u8(BLANK);
            Bytes::new()
        }
        Payload::Normal(ProposalBytes(proposal)) => {
            out.put_u8(NORMAL);
            proposal.clone()
        }
        Payload::Membership(membership) => {
            out.put_u8(MEMBERSHIP);
            let mut body = Vec::new();
            membership.write(&mut body);
            body.into()
        }
    }
}

fn entry_of(log_id: LogId, tag: u8, body: Bytes) -> Result<Entry, Malformed> {
    let payload = match tag {
        BLANK if body.is_empty() => Payload::Blank,
        NORMAL => Payload::Normal(ProposalBytes(body)),
        MEMBERSHIP => {
            let mut input = PayloadReader(body);
            let membership = Membership::read(&mut input)?;
            if !input.0.is_empty() {
                return Err(Malformed);
            }
            Payload::Membership(membership)
        }
        _ => return Err(Malformed),
    };
    Ok(Entry { log_id, payload })
}

/// The row of an entry in the log; `key` is the row's key.
pub(crate) fn encode_entry(key: &[u8], entry: &Entry) -> Bytes {
    let write = |out: &mut Vec<u8>| {
        let body = write_entry_head(entry, out);
        out.put_slice(&body);
    };
    ENTRY.with_version(entry_level(entry).min(supported_level()).format()).seal(key, write).into()
}

/// The inverse of [`encode_entry`]. The proposal shares the row's memory.
///
/// # Errors
/// [`RecordError`] with the `index`; also when the row holds an entry of another index.
pub(crate) fn decode_entry(key: &[u8], index: u64, row: &Bytes) -> Result<Entry, RecordError> {
    let damaged = ENTRY.damaged(Some(index));
    let payload = match newest_entry_kind().open(key, row) {
        Ok(payload) => payload,
        Err(RecordError::Damaged { .. }) => return Err(damaged),
        Err(newer @ RecordError::Newer { .. }) => return Err(newer),
    };
    let mut input = PayloadReader(payload);
    let read = |input: &mut PayloadReader| {
        let log_id = LogId::read(input)?;
        let tag = input.u8()?;
        entry_of(log_id, tag, std::mem::take(&mut input.0))
    };
    match read(&mut input) {
        Ok(entry) if entry.log_id.index == index => Ok(entry),
        Ok(_) | Err(Malformed) => Err(damaged),
    }
}

// === messages between nodes ===

const APPEND_REQUEST: RecordKind = RecordKind { what: "append request", version: 1 };

/// An append request as chunks to send one after the other: a head, then the body of each entry.
///
/// The wire format is independent of the log's row format, because a follower may store entries differently. It has all
/// entry headers first, then all bodies.
pub(crate) fn encode_append(request: &AppendEntriesRequest) -> Vec<Bytes> {
    let mut head = vec![0; HEADER_LEN];
    let mut bodies = Vec::with_capacity(request.entries.len());
    request.vote.write(&mut head);
    put_option(&mut head, request.prev_log_id.as_ref());
    put_option(&mut head, request.leader_commit.as_ref());
    put_len(&mut head, request.entries.len());
    for entry in &request.entries {
        let body = write_entry_head(entry, &mut head);
        put_len(&mut head, body.len());
        bodies.push(body);
    }
    APPEND_REQUEST.seal_in_place(&[], &mut head, &bodies);
    let mut chunks = Vec::with_capacity(1 + bodies.len());
    chunks.push(Bytes::from(head));
    chunks.extend(bodies.into_iter().filter(|body| !body.is_empty()));
    chunks
}

/// The inverse of [`encode_append`], from the joined chunks. Proposals share the frame's memory.
///
/// # Errors
/// [`RecordError`] when the frame is damaged or newer than this build.
pub(crate) fn decode_append(frame: &Bytes) -> Result<AppendEntriesRequest, RecordError> {
    let mut input = PayloadReader(APPEND_REQUEST.open(&[], frame)?);
    match read_append(&mut input) {
        Ok(request) if input.0.is_empty() => Ok(request),
        Ok(_) | Err(Malformed) => Err(APPEND_REQUEST.damaged(None)),
    }
}

fn read_append(input: &mut PayloadReader) -> Result<AppendEntriesRequest, Malformed> {
    let vote = Vote::read(input)?;
    let prev_log_id = input.option(LogId::read)?;
    let leader_commit = input.option(LogId::read)?;
    let mut heads = Vec::new();
    for _ in 0..input.u32()? {
        heads.push((LogId::read(input)?, input.u8()?, input.u32()?));
    }
    let mut entries = Vec::with_capacity(heads.len());
    for (log_id, tag, len) in heads {
        entries.push(entry_of(log_id, tag, input.bytes(len)?)?);
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

impl Encoded for AppendEntriesResponse {
    const KIND: RecordKind = RecordKind { what: "append response", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Success => out.put_u8(0),
            Self::PartialSuccess(matched) => {
                out.put_u8(1);
                put_option(out, matched.as_ref());
            }
            Self::Conflict => out.put_u8(2),
            Self::HigherVote(vote) => {
                out.put_u8(3);
                vote.write(out);
            }
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        match input.u8()? {
            0 => Ok(Self::Success),
            1 => Ok(Self::PartialSuccess(input.option(LogId::read)?)),
            2 => Ok(Self::Conflict),
            3 => Ok(Self::HigherVote(Vote::read(input)?)),
            _ => Err(Malformed),
        }
    }
}

impl Encoded for StreamAppendResult {
    const KIND: RecordKind = RecordKind { what: "stream append result", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Ok(matched) => {
                out.put_u8(0);
                put_option(out, matched.as_ref());
            }
            Err(StreamAppendError::Conflict(log_id)) => {
                out.put_u8(1);
                log_id.write(out);
            }
            Err(StreamAppendError::HigherVote(vote)) => {
                out.put_u8(2);
                vote.write(out);
            }
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        match input.u8()? {
            0 => Ok(Ok(input.option(LogId::read)?)),
            1 => Ok(Err(StreamAppendError::Conflict(LogId::read(input)?))),
            2 => Ok(Err(StreamAppendError::HigherVote(Vote::read(input)?))),
            _ => Err(Malformed),
        }
    }
}

/// The wire says only whether a leader has authorized the election, not which one. A decoded request has the candidate's own vote
/// in that place, which authorizes nothing until the receiver replaces it.
impl Encoded for VoteRequest {
    const KIND: RecordKind = RecordKind { what: "vote request", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { vote, last_log_id, leadership_transfer_from } = self;
        vote.write(out);
        put_option(out, last_log_id.as_ref());
        out.put_u8(u8::from(leadership_transfer_from.is_some()));
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let vote = Vote::read(input)?;
        Ok(Self {
            vote,
            last_log_id: input.option(LogId::read)?,
            leadership_transfer_from: input.bool()?.then_some(vote),
        })
    }
}

impl Encoded for VoteResponse {
    const KIND: RecordKind = RecordKind { what: "vote response", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { vote, vote_granted, last_log_id } = self;
        vote.write(out);
        out.put_u8(u8::from(*vote_granted));
        put_option(out, last_log_id.as_ref());
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self {
            vote: Vote::read(input)?,
            vote_granted: input.bool()?,
            last_log_id: input.option(LogId::read)?,
        })
    }
}

impl Encoded for TransferLeaderRequest {
    const KIND: RecordKind = RecordKind { what: "leader transfer request", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        self.from_leader().write(out);
        out.put_u64_le(self.to_node_id().as_u64());
        put_option(out, self.last_log_id());
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let from = Vote::read(input)?;
        let to = NodeId::new(input.u64()?).map_err(|_| Malformed)?;
        Ok(Self::new(from, to, input.option(LogId::read)?))
    }
}

impl Encoded for TransferLeaderResponse {
    const KIND: RecordKind = RecordKind { what: "leader transfer response", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Ok(()) => out.put_u8(0),
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                out.put_u8(1);
                expected.write(out);
                actual.write(out);
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                out.put_u8(2);
                put_option(out, expected.as_ref());
                put_option(out, actual.as_ref());
            }
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        match input.u8()? {
            0 => Ok(Ok(())),
            1 => Ok(Err(TransferLeaderError::VoteChanged {
                expected: Vote::read(input)?,
                actual: Vote::read(input)?,
            })),
            2 => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: input.option(LogId::read)?,
                actual: input.option(LogId::read)?,
            })),
            _ => Err(Malformed),
        }
    }
}

impl Encoded for SnapshotResponse {
    const KIND: RecordKind = RecordKind { what: "snapshot response", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        self.vote.write(out);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self::new(Vote::read(input)?))
    }
}

#[cfg(test)]
mod codec_test;
