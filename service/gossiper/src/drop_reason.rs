//! The reasons for dropping a received gossip message.

use holdfast_core::gossip::DecodeError;
use strum::{IntoStaticStr, VariantArray};

/// The reason for dropping a message. Dropping is harmless, because gossip repeats its information.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray, IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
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
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// Returns the metric label.
    pub const fn name(self) -> &'static str {
        self.into_str()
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
