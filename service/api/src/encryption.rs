//! The status of encryption at rest: `/v1/cluster/encryption`. A key is named by its fingerprint, 16 hexadecimal digits.

use serde::{Deserialize, Serialize};

use crate::cluster::NodeId;
use crate::open_enum::open_enum;

/// The encryption keys of a cluster and of its members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct EncryptionView {
    /// Key of the cluster, as far as the responding node has applied the Raft log. Absent if encryption is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Key that the members' files ask for. It differs from `key` until the leader can change that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted_key: Option<String>,
    /// Whether all members responded, and none has plaintext or needs another key than `wanted_key`.
    pub complete: bool,
    /// Keys that the members need in order to start. While one does not respond, it includes all keys of the others' files.
    pub keys_in_use: Vec<String>,
    /// All members, learners and observers included.
    pub members: Vec<MemberEncryptionView>,
}

impl EncryptionView {
    /// Returns the members that keep it from being complete. Those that only wait for the others come last.
    #[must_use]
    pub fn unfinished(&self) -> Vec<&MemberEncryptionView> {
        let mut members: Vec<_> =
            self.members.iter().filter(|member| member.state != EncryptionState::Encrypted).collect();
        members.sort_by_key(|member| &member.state);
        members
    }
}

/// The encryption keys of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MemberEncryptionView {
    /// Node id.
    pub id: NodeId,
    /// Human-readable node name.
    pub name: String,
    /// Progress of the member toward `wanted_key`.
    pub state: EncryptionState,
    /// The same as a sentence, with what the member waits for.
    pub detail: String,
    /// Keys in its key file, in their order.
    pub keys: Vec<String>,
    /// Keys that it needs in order to start.
    pub needed_keys: Vec<String>,
    /// Whether its files may have values that are not encrypted. True if it did not respond.
    pub plaintext: bool,
}

impl MemberEncryptionView {
    /// Creates the view of a member without keys.
    #[must_use]
    pub const fn new(id: NodeId, name: String, state: EncryptionState) -> Self {
        Self {
            id,
            name,
            state,
            detail: String::new(),
            keys: Vec::new(),
            needed_keys: Vec::new(),
            plaintext: true,
        }
    }
}

open_enum! {
    /// Progress of a member toward the wanted encryption key.
    EncryptionState {
        /// Its key file lacks a key that its data needs, so it cannot restart.
        KeyMissing = "key-missing",
        /// It did not respond within a second.
        Unreachable = "unreachable",
        /// It has no key file, or runs a version without encryption.
        NoKey = "no-key",
        /// The first key of its file is not the wanted one.
        KeyDiffers = "key-differs",
        /// It lacks the disk space for the conversion.
        NoSpace = "no-space",
        /// It is converting its files.
        Converting = "converting",
        /// It waits for the leader to change the key.
        Ready = "ready",
        /// All its files use the wanted key.
        Encrypted = "encrypted",
    }
}
