//! Why a message that came is not listened to.

use holdfast_core::gossip::DecodeError;

/// Why a message is dropped. Nothing is lost by it: what matters is said again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// No key of this node opens it, or only one of the two nodes has keys.
    WrongKey,
    /// It came before.
    Replay,
    /// It was overtaken long ago, or an earlier process of its sender said it.
    TooOld,
    /// It is for another cluster, or this node belongs to none yet.
    OtherCluster,
    /// It is for another node, and came here all the same.
    OtherNode,
    /// Its sender writes another version of messages.
    OtherVersion,
    /// It does not read.
    Malformed,
}

impl DropReason {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::WrongKey,
        Self::Replay,
        Self::TooOld,
        Self::OtherCluster,
        Self::OtherNode,
        Self::OtherVersion,
        Self::Malformed,
    ];

    /// Its name, for labels.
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
