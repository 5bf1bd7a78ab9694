//! A committed entry with its decoded proposal, which decides where a batch ends.

use std::io;

use holdfast_core::domain::{Command, EtcdCommand, Proposal};
use openraft::storage::EntryResponder;

use crate::hash_tracker::is_comparison_index;
use crate::level::supported_level;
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
                Some(Proposal::decode_up_to(&bytes.0, supported_level()).map_err(io::Error::other)?)
            }
            Payload::Blank | Payload::Membership(_) => None,
        };
        Ok(Self { entry, proposal })
    }

    pub(super) fn writes_many_keys(&self) -> bool {
        match self.proposal.as_ref().map(|proposal| proposal.command.inner()) {
            Some(
                Command::WriteBatch(_)
                | Command::RollbackPrefix(_)
                | Command::Etcd(EtcdCommand::RevokeLease { .. }),
            ) => true,
            Some(Command::Etcd(EtcdCommand::Txn { txn, .. })) => txn.has_long_apply(),
            Some(Command::EndSession { id }) => id.as_lease().is_some(),
            Some(Command::Expire(expire)) => {
                expire.sessions.iter().any(|session| session.id.as_lease().is_some())
            }
            Some(_) | None => false,
        }
    }

    /// A batch is held in memory until it is written, so it has at most one write of many keys.
    pub(super) fn ends_batch(&self) -> bool {
        self.writes_many_keys() || is_comparison_index(self.entry.0.log_id.index())
    }
}
