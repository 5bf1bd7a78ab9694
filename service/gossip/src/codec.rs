//! The wire encoding of messages. Integers are little-endian and of fixed width, so this file alone
//! defines version 1; `tests/wire_1.txt` pins an example of each kind.
//!
//! ```text
//!  0         1        5         9        17          25     26
//!  ├─────────┼────────┼─────────┼────────┼───────────┼──────┼──────┤
//!  │ u8      │ u32    │ u32     │ u64    │ u64       │ u8   │ body │
//!  │ version │ crc32c │ cluster │ sender │ recipient │ kind │      │
//! ```
//!
//! The recipient is 0 if the sender does not know its id.
//!
//! The CRC-32C covers everything after itself. It detects corruption, not forgery; the driver
//! authenticates messages for that.
//!
//! Statements are length-prefixed. Bytes after the known fields belong to a newer version and are
//! forwarded unchanged, so a new field needs no new message version and clusters can be upgraded
//! node by node.

use std::sync::Arc;

use holdfast_types::{NodeId, Term};

use crate::limits::{
    DEAD_TOLD_MAX, LATER_BYTES_MAX, NODES_MAX, SEAL_BYTES_MAX, STREAM_BYTES_MAX, TEXT_BYTES_MAX,
};
use crate::{Body, Digest, Kind, Message, Record, Role, Stamp, Statement};

/// The newest version of messages that this software reads and writes.
pub const VERSION: u8 = 1;

/// Bytes of a message of rumors before the first of them.
pub(super) const RUMORS_HEADER_BYTES: usize = 28;

/// Bytes that the CRC does not cover: the version and itself.
const UNCHECKED_BYTES: usize = 5;

/// Identifies the cluster of a message. Addresses are reused, so a node of another cluster must not
/// be mistaken for a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterTag(u32);

impl ClusterTag {
    /// The tag of a cluster's id.
    #[must_use]
    pub fn of(cluster_id: &str) -> Self {
        Self(crc32c::crc32c(cluster_id.as_bytes()))
    }
}

/// The reason why a message cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The message has another format version.
    #[error("unsupported gossip message version {version}; this node supports version {VERSION}")]
    OtherVersion {
        /// The version found.
        version: u8,
    },
    /// Damaged on the way, or not from a Holdfast node.
    #[error("gossip message checksum mismatch")]
    Checksum,
    /// Sent by a node of another cluster.
    #[error("gossip message from a different cluster")]
    OtherCluster,
    /// The checksum is correct, but the content is invalid.
    #[error("malformed gossip message")]
    Malformed,
}

impl Message {
    /// The message as bytes.
    #[must_use]
    pub fn encode(&self, cluster: ClusterTag) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded_bytes() + SEAL_BYTES_MAX);
        self.write(cluster, &mut out);
        let checksum = crc32c::crc32c(&out[UNCHECKED_BYTES..]);
        out[1..UNCHECKED_BYTES].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Returns the length of the output of [`Self::encode`].
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        length(|out| self.write(ClusterTag(0), out))
    }

    fn write<S: ByteSink>(&self, cluster: ClusterTag, out: &mut S) {
        out.put_u8(VERSION);
        out.put_u32(0);
        out.put_u32(cluster.0);
        out.put_node(self.from);
        out.put_u64(self.to.map_or(0, NodeId::as_u64));
        out.put_u8(self.body.kind() as u8);
        match &self.body {
            Body::Push(digest) | Body::Pull(digest) | Body::PushPull(digest) => out.put_digest(digest),
            Body::Delta { statements, wanted } => {
                out.put_statements(statements);
                out.put_digest(wanted);
            }
            Body::Rumors(statements) => out.put_statements(statements),
            Body::Probe { subject, asker } => {
                out.put_node(*subject);
                out.put_node(*asker);
            }
            Body::Answer { asker, statement } => {
                out.put_node(*asker);
                out.put_statement(statement);
            }
        }
    }

    /// The inverse of [`Self::encode`]. It never panics, and allocates only in proportion to the
    /// input.
    ///
    /// # Errors
    /// [`DecodeError`]. Dropping the message is harmless, because gossip repeats its information.
    pub fn decode(cluster: ClusterTag, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = MessageReader(bytes);
        if bytes.len() > STREAM_BYTES_MAX {
            return Err(DecodeError::Malformed);
        }
        match input.u8()? {
            VERSION => {}
            version => return Err(DecodeError::OtherVersion { version }),
        }
        if input.u32()? != crc32c::crc32c(input.0) {
            return Err(DecodeError::Checksum);
        }
        if ClusterTag(input.u32()?) != cluster {
            return Err(DecodeError::OtherCluster);
        }
        let message = Self { from: input.node()?, to: input.recipient()?, body: input.body()? };
        if input.0.is_empty() { Ok(message) } else { Err(DecodeError::Malformed) }
    }
}

impl Statement {
    /// Returns the encoded size of the statement.
    pub(super) fn encoded_bytes(&self) -> usize {
        length(|out| out.put_statement(self))
    }

    fn write<S: ByteSink>(&self, out: &mut S) {
        let Self { node, stamp, record, dead, later } = self;
        out.put_node(*node);
        out.put_stamp(*stamp);
        record.write(out);
        out.put_list(dead, |out, node| out.put_node(*node));
        out.put(later);
    }
}

impl Record {
    fn write<S: ByteSink>(&self, out: &mut S) {
        let Self {
            name,
            api,
            peer,
            gossip,
            role,
            term,
            applied_index,
            lag,
            fsync_p99_us,
            disk_free_bytes,
            quorum_ack_ms,
            software,
            leaving,
        } = self;
        for text in [name, api, peer, gossip, software] {
            out.put_length(text.len());
            out.put(text.as_bytes());
        }
        out.put_u8(role.code());
        out.put_u8(u8::from(*leaving));
        for number in [term.0, *applied_index, *lag] {
            out.put_u64(number);
        }
        for measured in [fsync_p99_us, disk_free_bytes, quorum_ack_ms] {
            // The largest number stands for "none": no measurement reaches it.
            out.put_u64(measured.unwrap_or(u64::MAX));
        }
    }
}

impl Role {
    const ALL: [Self; 5] = [Self::Leader, Self::Follower, Self::Candidate, Self::Learner, Self::Idle];

    const fn code(self) -> u8 {
        match self {
            Self::Leader => 1,
            Self::Follower => 2,
            Self::Candidate => 3,
            Self::Learner => 4,
            Self::Idle => 5,
        }
    }
}

/// The destination of encoded bytes: a buffer or a counter, so that the same code writes a message
/// and computes its size.
trait ByteSink: Sized {
    fn put(&mut self, bytes: &[u8]);

    fn put_u8(&mut self, number: u8) {
        self.put(&[number]);
    }

    fn put_u32(&mut self, number: u32) {
        self.put(&number.to_le_bytes());
    }

    fn put_u64(&mut self, number: u64) {
        self.put(&number.to_le_bytes());
    }

    fn put_length(&mut self, length: usize) {
        let length = u16::try_from(length).expect("every list and text is bounded far below 2^16");
        self.put(&length.to_le_bytes());
    }

    fn put_list<T>(&mut self, items: &[T], put_item: impl Fn(&mut Self, &T)) {
        self.put_length(items.len());
        for item in items {
            put_item(self, item);
        }
    }

    fn put_node(&mut self, node: NodeId) {
        self.put_u64(node.as_u64());
    }

    fn put_stamp(&mut self, stamp: Stamp) {
        self.put_u64(stamp.generation);
        self.put_u64(stamp.version);
    }

    fn put_digest(&mut self, digest: &Digest) {
        self.put_length(digest.iter().len());
        for (node, stamp) in digest.iter() {
            self.put_node(node);
            self.put_stamp(stamp);
        }
    }

    fn put_statements(&mut self, statements: &[Arc<Statement>]) {
        self.put_list(statements, |out, statement| out.put_statement(statement));
    }

    fn put_statement(&mut self, statement: &Statement) {
        self.put_length(length(|out| statement.write(out)));
        statement.write(self);
    }
}

impl ByteSink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A sink that only counts bytes.
struct Length(usize);

impl ByteSink for Length {
    fn put(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

fn length(write: impl FnOnce(&mut Length)) -> usize {
    let mut length = Length(0);
    write(&mut length);
    length.0
}

/// The unread part of a message.
struct MessageReader<'a>(&'a [u8]);

impl<'a> MessageReader<'a> {
    fn bytes(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(DecodeError::Malformed)?;
        self.0 = rest;
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.bytes(N)?.try_into().map_err(|_| DecodeError::Malformed)
    }

    fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array().map(u8::from_le_bytes)
    }

    fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_le_bytes)
    }

    fn length(&mut self, length_max: usize) -> Result<usize, DecodeError> {
        let length = usize::from(self.array().map(u16::from_le_bytes)?);
        if length <= length_max { Ok(length) } else { Err(DecodeError::Malformed) }
    }

    fn list<T>(
        &mut self,
        length_max: usize,
        item: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let length = self.length(length_max)?;
        (0..length).map(|_| item(self)).collect()
    }

    fn text(&mut self) -> Result<String, DecodeError> {
        let length = self.length(TEXT_BYTES_MAX)?;
        let text = std::str::from_utf8(self.bytes(length)?).map_err(|_| DecodeError::Malformed)?;
        Ok(text.to_owned())
    }

    fn node(&mut self) -> Result<NodeId, DecodeError> {
        NodeId::new(self.u64()?).map_err(|_| DecodeError::Malformed)
    }

    fn recipient(&mut self) -> Result<Option<NodeId>, DecodeError> {
        match self.u64()? {
            0 => Ok(None),
            id => NodeId::new(id).map(Some).map_err(|_| DecodeError::Malformed),
        }
    }

    fn stamp(&mut self) -> Result<Stamp, DecodeError> {
        Ok(Stamp { generation: self.u64()?, version: self.u64()? })
    }

    fn digest(&mut self) -> Result<Digest, DecodeError> {
        let known = self.list(NODES_MAX, |input| Ok((input.node()?, input.stamp()?)))?;
        Digest::new(known).ok_or(DecodeError::Malformed)
    }

    fn statements(&mut self) -> Result<Vec<Arc<Statement>>, DecodeError> {
        self.list(NODES_MAX, Self::statement)
    }

    fn statement(&mut self) -> Result<Arc<Statement>, DecodeError> {
        let length = self.length(usize::from(u16::MAX))?;
        let mut input = MessageReader(self.bytes(length)?);
        let statement = Statement {
            node: input.node()?,
            stamp: input.stamp()?,
            record: input.record()?,
            dead: input.list(DEAD_TOLD_MAX, MessageReader::node)?,
            later: input.0.to_vec(),
        };
        // The highest generation is reserved for tombstones, because no node could supersede it.
        if statement.later.len() > LATER_BYTES_MAX || statement.stamp.generation == u64::MAX {
            return Err(DecodeError::Malformed);
        }
        Ok(Arc::new(statement))
    }

    fn record(&mut self) -> Result<Record, DecodeError> {
        let [name, api, peer, gossip, software] =
            [self.text()?, self.text()?, self.text()?, self.text()?, self.text()?];
        let code = self.u8()?;
        let role = Role::ALL.into_iter().find(|role| role.code() == code).ok_or(DecodeError::Malformed)?;
        let leaving = match self.u8()? {
            0 => false,
            1 => true,
            _ => return Err(DecodeError::Malformed),
        };
        let [term, applied_index, lag] = [self.u64()?, self.u64()?, self.u64()?];
        let [fsync_p99_us, disk_free_bytes, quorum_ack_ms] =
            [self.u64()?, self.u64()?, self.u64()?].map(|number| (number != u64::MAX).then_some(number));
        Ok(Record {
            name,
            api,
            peer,
            gossip,
            role,
            term: Term(term),
            applied_index,
            lag,
            fsync_p99_us,
            disk_free_bytes,
            quorum_ack_ms,
            software,
            leaving,
        })
    }

    fn body(&mut self) -> Result<Body, DecodeError> {
        let code = self.u8()?;
        let kind = Kind::ALL.into_iter().find(|kind| *kind as u8 == code).ok_or(DecodeError::Malformed)?;
        Ok(match kind {
            Kind::Push => Body::Push(self.digest()?),
            Kind::Pull => Body::Pull(self.digest()?),
            Kind::PushPull => Body::PushPull(self.digest()?),
            Kind::Delta => Body::Delta { statements: self.statements()?, wanted: self.digest()? },
            Kind::Rumors => Body::Rumors(self.statements()?),
            Kind::Probe => Body::Probe { subject: self.node()?, asker: self.node()? },
            Kind::Answer => Body::Answer { asker: self.node()?, statement: self.statement()? },
        })
    }
}
