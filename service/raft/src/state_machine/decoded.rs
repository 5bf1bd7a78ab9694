//! A committed entry with its decoded proposal, which decides where a batch ends.

use std::io;

use holdfast_core::domain::{Command, KeyFingerprint, Proposal};
use openraft::storage::EntryResponder;

use crate::health::hash_tracker::is_comparison_index;
use crate::membership::level::supported_level;
use crate::types::{Payload, TypeConfig};

pub(super) struct DecodedEntry {
    pub(super) entry: EntryResponder<TypeConfig>,
    /// `None` for a blank entry or a membership.
    pub(super) proposal: Option<Proposal>,
}

impl DecodedEntry {
    pub(super) fn new(entry: EntryResponder<TypeConfig>) -> io::Result<Self> {
        let proposal = match &entry.0.payload {
            Payload::Normal(bytes) => {
                // An entry that cannot be decoded stops the node. Skipping it would make this state diverge from the others.
                Some(Proposal::decode_up_to(&bytes.0, supported_level()).map_err(io::Error::other)?)
            }
            Payload::Blank | Payload::Membership(_) => None,
        };
        Ok(Self { entry, proposal })
    }

    /// Returns the size of the encoded proposal.
    pub(super) fn bytes(&self) -> usize {
        if let Payload::Normal(bytes) = &self.entry.0.payload { bytes.0.len() } else { 0 }
    }

    /// Returns whether this node has proposed it, and a client of a follower may wait for it.
    pub(super) fn is_awaited_elsewhere(&self) -> bool {
        self.entry.1.is_some()
            && self.proposal.as_ref().is_some_and(|proposal| {
                matches!(proposal.command.inner(), Command::Release { .. } | Command::Tree(_))
            })
    }

    pub(super) fn has_long_apply(&self) -> bool {
        self.proposal.as_ref().is_some_and(|proposal| proposal.command.has_long_apply())
    }

    /// Returns the encryption key that it gives the cluster.
    pub(super) fn new_key(&self) -> Option<KeyFingerprint> {
        let Command::SetEncryptionKey { fingerprint } = self.proposal.as_ref()?.command else { return None };
        Some(fingerprint)
    }

    /// A long entry ends its batch, so that later ones are applied on an async worker again. So does an entry at which
    /// members compare their hashes, because a hash is recorded only at the end of a batch, and one that sets a key.
    pub(super) fn ends_batch(&self) -> bool {
        self.has_long_apply() || self.new_key().is_some() || is_comparison_index(self.entry.0.log_id.index())
    }
}
