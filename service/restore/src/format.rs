//! The file format of a backup.
//!
//! ```text
//!   "holdfast backup\n"
//!   manifest  the origin of the backup, as JSON
//!   rows      keys and values in the order of their keys, in as many parts as they fill
//!   end       the row and byte counts, and the SHA-256 of everything before this part, as JSON
//!
//!   a part:   kind (1 byte) · length of its body (4) · CRC-32C of its body (4) · CRC-32C of its offset in the file and of
//!             these nine bytes (4) · body
//!   a row:    length of its key (4) · length of its value (4) · key · value
//! ```
//!
//! Numbers are little-endian. Keys are those of the state: the first byte is the table's number. A part's checksum
//! covers its offset, so parts cannot be exchanged. JSON fields that a later version adds are ignored.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::succession::SuccessorView;
use holdfast_core::NodeId;
use holdfast_raft::{Export, Origin, Position, supported_level};
use holdfast_runtime::tls::AccessMode;
use holdfast_storage::data_dir::{IDENTITY_RECORD, LAYOUT_OLDEST};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::unpack::BackupError;

/// The format that this build writes. It also reads all older ones.
pub const FORMAT: u32 = 1;
/// The first line of a backup in every format.
pub(crate) const FIRST_LINE: &[u8] = b"holdfast backup\n";
/// The size of a part's header.
pub(crate) const HEADER_BYTES: usize = 13;
/// The largest body that is read. A part of rows, even with its last row, is smaller.
pub(crate) const BODY_BYTES_MAX: usize = 24 << 20;

/// The type of a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartKind {
    Manifest,
    Rows,
    End,
}

impl PartKind {
    const ALL: [Self; 3] = [Self::Manifest, Self::Rows, Self::End];

    const fn byte(self) -> u8 {
        match self {
            Self::Manifest => b'm',
            Self::Rows => b'r',
            Self::End => b'e',
        }
    }

    /// The name used in messages.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Manifest => "manifest",
            Self::Rows => "rows",
            Self::End => "end",
        }
    }
}

/// The header of a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartHeader {
    pub(crate) kind: PartKind,
    /// The length of the body.
    pub(crate) length: u32,
    /// The checksum of the body.
    pub(crate) checksum: u32,
}

impl PartHeader {
    /// Returns the header for `body`.
    pub(crate) fn of(kind: PartKind, body: &[u8]) -> Self {
        let length = u32::try_from(body.len()).expect("a part is far smaller than 4 GiB");
        Self { kind, length, checksum: crc32c::crc32c(body) }
    }

    /// Encodes the header of a part at offset `at`.
    pub(crate) fn to_bytes(self, at: u64) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[0] = self.kind.byte();
        bytes[1..5].copy_from_slice(&self.length.to_le_bytes());
        bytes[5..9].copy_from_slice(&self.checksum.to_le_bytes());
        let checksum = checksum_at(at, &bytes[..9]);
        bytes[9..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes the header of a part at offset `at`, or returns `None` if it is invalid.
    pub(crate) fn read(at: u64, bytes: &[u8; HEADER_BYTES]) -> Option<Self> {
        let [kind, l0, l1, l2, l3, b0, b1, b2, b3, own @ ..] = *bytes;
        let kind = PartKind::ALL.into_iter().find(|known| known.byte() == kind)?;
        let header = Self {
            kind,
            length: u32::from_le_bytes([l0, l1, l2, l3]),
            checksum: u32::from_le_bytes([b0, b1, b2, b3]),
        };
        (u32::from_le_bytes(own) == checksum_at(at, &bytes[..9])).then_some(header)
    }
}

fn checksum_at(at: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&at.to_le_bytes()), bytes)
}

/// The origin of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The format of the file.
    pub format: u32,
    /// The version of the node that made it.
    pub version: String,
    /// The time of creation, by that node's clock.
    pub made_at: String,
    pub node_id: u64,
    pub cluster_id: String,
    /// The cluster's history id.
    pub history_id: u64,
    /// The store's revision.
    pub revision: u64,
    /// The last entry of the log that is in it.
    pub applied_index: u64,
    /// The term of that entry.
    pub term: u64,
    /// Whether it may lack acknowledged writes.
    pub stale: bool,
    /// The layout of its rows: that of a data directory.
    pub layout: u8,
    /// The cluster level.
    pub level: u32,
    /// The estimated number of rows, for progress reports. The trailer has the exact number.
    pub rows_about: u64,
    /// Whether the cluster encrypts its files. That says nothing about this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted_at_rest: bool,
    /// Whether the cluster is retired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// The access mode of the node that made it. Absent before 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<String>,
    /// Whether that mode is `enforced`. Only 0.4.0 wrote it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforced: bool,
    /// The ids of the clusters that its cluster has replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<String>,
    /// The cluster that replaces its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<SuccessorView>,
    /// The nodes of its cluster, which a restore asks first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addresses: Option<NodeAddresses>,
    /// Present if a standby made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyOrigin>,
    /// Raft's own rows in base64, if it is the base of a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<(String, Option<String>)>,
    /// A further such row, which a backup below level 6 can lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) milestones: Option<String>,
}

/// The API addresses of a cluster's nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddresses {
    pub voters: Vec<String>,
    /// The peer addresses of the voters, in the same order. Absent before 0.5.0.
    #[serde(default)]
    pub peers: Vec<String>,
    pub standbys: Vec<String>,
}

/// The standby that made a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyOrigin {
    /// The backup has every write that was acknowledged before this time. Absent if the standby has never caught up.
    pub complete_as_of: Option<String>,
    /// The API URLs of its primary. A backup below level 6 can lack them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
}

impl Manifest {
    /// Returns the manifest for a backup that starts now, or `None` before the cluster is bootstrapped.
    pub fn of(export: &Export<'_>, node: NodeId, stale: bool) -> Option<Self> {
        let meta = &export.meta;
        let succession = export.read(|view| view.succession()).unwrap_or_default();
        Some(Self {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            made_at: format!("{:.0}", Timestamp::now()),
            node_id: node.as_u64(),
            cluster_id: meta.cluster_id.clone()?,
            history_id: meta.history_id,
            revision: meta.revision.as_u64(),
            applied_index: export.applied_index,
            term: export.term,
            stale,
            layout: IDENTITY_RECORD.version,
            level: meta.level.0,
            rows_about: export.estimated_rows(),
            // If the row cannot be read, the backup fails when it gets there.
            encrypted_at_rest: export.read(|view| view.encryption_key()) != Ok(None),
            retired: export.read(|view| view.operating_state()).is_ok_and(|state| state.is_retired),
            access: None,
            enforced: false,
            successor: succession.successor.as_ref().map(successor_view),
            predecessors: succession.predecessors.into_iter().map(|old| old.cluster_id).collect(),
            addresses: None,
            standby: None,
            position: None,
            milestones: None,
        })
    }

    pub fn set_position(&mut self, Position { applied, hash, milestones }: Position) {
        self.milestones = milestones.map(|row| STANDARD.encode(row));
        self.position = Some((STANDARD.encode(applied), hash.map(|hash| STANDARD.encode(hash))));
    }

    pub fn position(&self) -> Option<Position> {
        let (applied, hash) = self.position.as_ref()?;
        let hash = hash.as_ref().map(|hash| STANDARD.decode(hash)).transpose().ok()?;
        let milestones = self.milestones.as_ref().map(|row| STANDARD.decode(row)).transpose().ok()?;
        Some(Position { applied: STANDARD.decode(applied).ok()?, hash, milestones })
    }

    /// Returns the access mode of its data, if it has a record of that.
    pub fn access_mode(&self) -> Option<AccessMode> {
        self.access.as_deref().map(AccessMode::reported).or(self.enforced.then_some(AccessMode::Enforced))
    }

    pub fn origin(&self) -> Origin {
        Origin {
            cluster_id: self.cluster_id.clone(),
            history_id: self.history_id,
            is_encrypted: self.encrypted_at_rest,
        }
    }

    /// Checks that this build can restore the rows.
    ///
    /// # Errors
    /// [`BackupError::Level`], [`BackupError::Newer`] and [`BackupError::Older`].
    pub fn check_readable(&self) -> Result<(), BackupError> {
        let version = || self.version.clone();
        if supported_level().0 < self.level {
            return Err(BackupError::Level { version: version(), level: self.level });
        }
        if IDENTITY_RECORD.version < self.layout {
            return Err(BackupError::Newer { version: version() });
        }
        if self.layout < LAYOUT_OLDEST {
            return Err(BackupError::Older { version: version() });
        }
        Ok(())
    }
}

/// The last part of a backup: its size and checksum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupTrailer {
    pub(crate) rows: u64,
    /// The bytes of their keys and values.
    pub(crate) bytes: u64,
    /// The SHA-256 of everything before this part.
    pub(crate) sha256: String,
}

/// Returns a successor as manifests and the API show it.
pub fn successor_view(successor: &holdfast_core::domain::Successor) -> SuccessorView {
    let mut view = SuccessorView::new(
        successor.cluster_id.clone(),
        holdfast_api::cluster::NodeId(successor.node.as_u64()),
    );
    view.api.clone_from(&successor.api);
    view.waiting = successor.is_waiting;
    view.forced = successor.is_forced;
    view
}
