//! The reasons for dropping a received gossip message.

use holdfast_core::gossip::DecodeError;

/// The reason for dropping a message. Dropping is harmless, because gossip repeats its information.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// None of this node's keys decrypts it, or only one of the two nodes has keys.
    WrongKey,
    /// It was already received.
    Replay,
    /// It is outside the replay window, or from an earlier process of the sender.
    TooOld,
    /// It is for another cluster, or this node belongs to none yet.
    OtherCluster,
    /// It is addressed to another node.
    OtherNode,
    /// It has another format version.
    OtherVersion,
    /// It cannot be decoded.
    Malformed,
}

impl DropReason {
    pub const ALL: [Self; 7] = [
        Self::WrongKey,
        Self::Replay,
        Self::TooOld,
        Self::OtherCluster,
        Self::OtherNode,
        Self::OtherVersion,
        Self::Malformed,
    ];

    /// Returns the metric label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::WrongKey => "wrong-key",
            Self::Replay => "replay",
            Self::TooOld => "too-old",
            Self::OtherCluster => "other-cluster",
            Self::OtherNode => "other-node",
            Self::OtherVersion => "other-version",
            Self::Malformed => "malformed",
        }
    }
}

impl From<DecodeError> for DropReason {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::OtherVersion { .. } => Self::OtherVersion,
            DecodeError::OtherCluster => Self::OtherCluster,
            DecodeError::Checksum | DecodeError::Malformed => Self::Malformed,
        }
    }
}
