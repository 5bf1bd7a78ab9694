//! How the request path treats a command. Admission, forwarding, Raft and the pacer all ask here.

use super::{
    Command, EtcdCommand, EtcdOp, Fault, HistoryCommand, LockCommand, Tables, TreeAction, View, ZnodeOp,
};

/// The properties of a command that matter before it is applied. None of them changes its result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Class {
    /// A client gives up a lock or a session with it. No write quota refuses it, and it has its own lane to the leader.
    pub frees: bool,
    /// It goes before new work, and the leader admits it under overload.
    pub is_urgent: bool,
    /// The leader paces it, so that it leaves time for the entries of clients.
    pub is_background: bool,
    /// A second execution changes nothing, even without an idempotency key.
    pub is_repeatable: bool,
    /// A request on another node may be waiting for it, so the followers learn of its commit at once.
    pub is_awaited: bool,
}

const ORDINARY: Class =
    Class { frees: false, is_urgent: false, is_background: false, is_repeatable: false, is_awaited: false };
const URGENT: Class = Class { is_urgent: true, ..ORDINARY };
const BACKGROUND: Class = Class { is_background: true, ..ORDINARY };
/// The clients of etcd and ZooKeeper wait for a lock by watching its key, on any node. A key or the id of a lease can be used again,
/// so a repetition could end the lock of another client.
const WATCHED_RELEASE: Class = Class { frees: true, is_awaited: true, ..URGENT };

impl Command {
    /// Returns its class, as far as that does not depend on the state. [`View::class_of`] has the rest.
    #[must_use]
    pub fn class(&self) -> Class {
        match self {
            Self::As { command, .. } | Self::Annotated { command, .. } | Self::Holding { command, .. } => {
                command.class()
            }
            // Only the leader knows whether a request waits for this lock.
            Self::Release { .. } => Class { frees: true, is_repeatable: true, ..URGENT },
            Self::EndSession { .. } | Self::Lock(LockCommand::Forfeit { .. }) => {
                Class { is_repeatable: true, ..WATCHED_RELEASE }
            }
            Self::Etcd(EtcdCommand::RevokeLease { .. }) => WATCHED_RELEASE,
            Self::Lock(LockCommand::Downgrade { .. } | LockCommand::Confirm { .. }) => {
                Class { is_repeatable: true, ..URGENT }
            }
            Self::HoldLock { .. } => Class { is_repeatable: true, ..ORDINARY },
            // Every node must stop serving, or may begin to.
            Self::Operate(_) | Self::Succession(_) => Class { is_awaited: true, ..URGENT },
            // An overload must neither delay the revocation of its cause nor let issuer keys go stale.
            Self::Access(_)
            | Self::Lock(
                LockCommand::Close(_)
                | LockCommand::Revoke { .. }
                | LockCommand::RevokeSession { .. }
                | LockCommand::Withdraw { .. },
            )
            | Self::ForceRelease { .. }
            | Self::CancelWait(_)
            | Self::Tick
            | Self::SetEncryptionKey { .. }
            | Self::NoteLease(_)
            | Self::Found { .. } => URGENT,
            // They free locks or space, but can be large.
            Self::Expire(_) | Self::Compact(_) | Self::History(HistoryCommand::Trim(_)) => {
                Class { is_urgent: true, ..BACKGROUND }
            }
            Self::History(HistoryCommand::Erase(_) | HistoryCommand::Convert { .. }) => BACKGROUND,
            // ZooKeeper clients read and watch on every node.
            Self::Tree(tree) => Class {
                is_urgent: matches!(tree.action, TreeAction::Resume { .. }),
                is_background: matches!(tree.action, TreeAction::DeleteContainers),
                is_awaited: true,
                ..ORDINARY
            },
            Self::CreateNamespace { .. }
            | Self::DeleteNamespace { .. }
            | Self::CreateSession { .. }
            | Self::Acquire(_)
            | Self::AcquireSet(_)
            | Self::Lock(LockCommand::Acquire { .. } | LockCommand::AcquireProvisionally { .. })
            | Self::Proclaim(_)
            | Self::PutConfig(_)
            | Self::DeleteConfig(_)
            | Self::RollbackConfig(_)
            | Self::Txn(_)
            | Self::WriteBatch(_)
            | Self::RollbackPrefix(_)
            | Self::SetSchema(_)
            | Self::History(_)
            | Self::Etcd(_) => ORDINARY,
        }
    }

    /// Returns whether a client of etcd or ZooKeeper deletes with it, and neither puts nor reads anything. The class of no other
    /// command depends on the state.
    #[must_use]
    pub fn may_release_keys(&self) -> bool {
        let command = self.inner();
        if let Self::Etcd(EtcdCommand::Txn { txn, .. }) = command {
            let mut ops = txn.success.iter().chain(&txn.failure).peekable();
            return ops.peek().is_some() && ops.all(|op| matches!(op, EtcdOp::Delete { .. }));
        }
        let is_delete = |op: &ZnodeOp| matches!(op, ZnodeOp::Delete { .. });
        matches!(command, Self::Tree(tree) if !tree.adds_data() && tree.ops().any(is_delete))
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the class of a command. A delete of a few keys that sessions own is a release.
    pub fn class_of(&self, command: &Command) -> Result<Class, Fault> {
        let is_release = command.may_release_keys() && self.only_releases(command)?;
        Ok(if is_release { WATCHED_RELEASE } else { command.class() })
    }
}
