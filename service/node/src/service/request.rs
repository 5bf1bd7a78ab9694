//! What a request does, in the terms of the policy and the audit log. Each operation describes itself, and the rights that it
//! needs follow from that description here.

use std::fmt;

use holdfast_config::AuditLevel;
use holdfast_core::access::{AccessChange, Denial, Need, Policy, Requester, Resource, Verb, authorize};
use holdfast_core::domain::{
    ClaimRef, Command, EtcdCommand, EtcdOp, EtcdTxn, Fault, HistoryCommand, KeySpan, LockCommand, LockRef,
    NewRelease, ReleaseAction, ReleaseCommand, RolloutAction, Tables, TreeAction, TxnOp, View, ZnodeOp,
};
use holdfast_core::limits::{ANY_KEY_BYTES_MAX, KEY_BYTES_MAX};
use holdfast_core::{ConfigKey, NamespaceName, SessionId};
use holdfast_watch::{EtcdWatch, Subject};

/// The keys of a transaction or a batch that the audit log names.
const TXN_KEYS_LOGGED_MAX: usize = 16;

/// The subject of an access check.
pub enum AccessRequest<'a> {
    /// A command, which the state machine checks again when it applies it.
    Write(&'a Command),
    /// A keepalive, or the renewal of an open wait.
    Renew(&'a SessionId),
    Watch(&'a Subject),
    /// An etcd transaction that does not write.
    EtcdRead(&'a NamespaceName, &'a EtcdTxn),
    /// A watch of an etcd client.
    EtcdWatch(&'a EtcdWatch),
    /// A read of one key, or of its history.
    Key(&'a NamespaceName, &'a ConfigKey),
    /// A list of the keys or locks with a prefix.
    Prefix(&'a NamespaceName, Resource, &'a str),
    /// A read by a ZooKeeper client, which the ACLs restrict further.
    Tree(&'a NamespaceName),
    /// A read of a lock or an election.
    Lock(&'a LockRef),
    /// A read of a claim or a lock set.
    Claim(ClaimRef),
    /// A read of a session.
    Session(&'a SessionId),
    /// A read of a namespace.
    Namespace(&'a NamespaceName),
    /// A read that needs only a valid credential, because it returns only what belongs to the caller.
    Own(&'static str),
    /// A read of the cluster's status.
    Monitor,
    /// An operation that needs the admin token or this right, in every mode.
    Privileged {
        /// The right.
        need: Need,
        /// The name of the operation.
        action: &'static str,
        /// What it acts on.
        resource: String,
    },
}

impl AccessRequest<'_> {
    /// Returns an operation that needs the role `admin`.
    pub(super) fn admin(action: &'static str, resource: impl Into<String>) -> Self {
        Self::Privileged { need: Need::Admin, action, resource: resource.into() }
    }

    /// Decides the request by the policy and the owners of sessions. [`Service::check_request`](super::Service::check_request) adds the rest.
    pub(super) fn check(
        &self,
        view: &View<'_, impl Tables>,
        policy: &Policy,
        requester: &Requester,
    ) -> Result<Result<(), Denial>, Fault> {
        let needs = |needs: &[Need]| Ok(authorize(policy, requester, needs));
        match self {
            Self::Write(command) => view.check_command(policy, requester, command),
            Self::Renew(id) => view.check_renewal(policy, requester, id),
            Self::Session(id) => view.check_session(policy, requester, id),
            Self::Watch(Subject::Session(id)) => view.check_session(policy, requester, id),
            Self::EtcdRead(namespace, txn) => view.check_etcd_txn(policy, requester, namespace, txn),
            Self::EtcdWatch(watch) => needs(&[watch.span.need(&watch.namespace, Verb::Read)]),
            Self::Claim(claim) => view.check_claim_read(policy, requester, claim),
            Self::Key(namespace, key) => needs(&[Need::key(namespace, Verb::Read, key)]),
            Self::Prefix(namespace, resource, prefix) => {
                needs(&[Need::prefix(namespace, Verb::Read, *resource, prefix)])
            }
            Self::Tree(namespace) => needs(&[Need::prefix(namespace, Verb::Read, Resource::Keys, "")]),
            Self::Watch(Subject::Config { namespace, prefixes }) => {
                if let Some(key) = prefixes.exact_key() {
                    return needs(&[Need::key(namespace, Verb::Read, key)]);
                }
                let need = |prefix: &String| Need::prefix(namespace, Verb::Read, Resource::Keys, prefix);
                needs(&prefixes.as_slice().iter().map(need).collect::<Vec<_>>())
            }
            Self::Lock(lock) => needs(&[Need::lock(Verb::Read, lock)]),
            Self::Watch(Subject::Lock(lock)) => needs(&[Need::lock(Verb::Read, lock)]),
            Self::Namespace(name) => needs(&[Need::Namespace((*name).clone())]),
            Self::Own(_) => needs(&[]),
            Self::Monitor => needs(&[Need::Monitor]),
            Self::Privileged { need, .. } => needs(std::slice::from_ref(need)),
        }
    }

    /// Returns the namespace whose keys it reads or writes, unless it does so on ZooKeeper's port.
    pub(super) fn keys_namespace(&self) -> Option<&NamespaceName> {
        match self {
            Self::Write(command) => {
                if let Command::History(HistoryCommand::Release(ReleaseCommand { namespace, .. }))
                | Command::Etcd(EtcdCommand::Compact { namespace, .. }) = command.inner()
                {
                    return Some(namespace);
                }
                command.written_namespace()
            }
            Self::Key(namespace, _) | Self::EtcdRead(namespace, _) => Some(namespace),
            Self::Prefix(namespace, resource, _) => (*resource == Resource::Keys).then_some(namespace),
            Self::Watch(Subject::Config { namespace, .. }) => Some(namespace),
            Self::EtcdWatch(watch) => Some(&watch.namespace),
            Self::Watch(Subject::Lock(_) | Subject::Session(_))
            | Self::Tree(_)
            | Self::Renew(_)
            | Self::Lock(_)
            | Self::Claim(_)
            | Self::Session(_)
            | Self::Namespace(_)
            | Self::Own(_)
            | Self::Monitor
            | Self::Privileged { .. } => None,
        }
    }

    /// Returns whether it can delete past values at once, or shorten their retention. A compaction by an etcd client does not
    /// count: it is routine for them, and the retention of their namespace decides what it deletes.
    pub(super) fn deletes_history(&self) -> bool {
        let Self::Write(command) = self else { return false };
        if let Command::History(HistoryCommand::Release(release)) = command.inner() {
            return matches!(
                release.action,
                ReleaseAction::Delete(_) | ReleaseAction::Create(NewRelease { keep: Some(_), .. })
            );
        }
        matches!(
            command.inner(),
            Command::History(HistoryCommand::Erase(_) | HistoryCommand::SetRetention { .. })
                | Command::DeleteNamespace { .. }
        )
    }

    /// Returns the name of the action in the audit log, and the lowest audit level that logs it.
    pub(super) fn action(&self) -> (&'static str, AuditLevel) {
        match self {
            Self::Write(command) => command_action(command),
            Self::Privileged { action, .. } => (action, AuditLevel::Admin),
            Self::Renew(_) => ("keepalive", AuditLevel::All),
            Self::Watch(_) | Self::EtcdWatch(_) => ("watch", AuditLevel::All),
            Self::Prefix(..) | Self::Tree(_) => ("list", AuditLevel::All),
            Self::Key(..)
            | Self::EtcdRead(..)
            | Self::Lock(_)
            | Self::Claim(_)
            | Self::Session(_)
            | Self::Namespace(_)
            | Self::Own(_)
            | Self::Monitor => ("read", AuditLevel::All),
        }
    }
}

fn command_action(command: &Command) -> (&'static str, AuditLevel) {
    let admin = AuditLevel::Admin;
    let write = AuditLevel::Writes;
    match command {
        Command::As { command, .. }
        | Command::Annotated { command, .. }
        | Command::Holding { command, .. } => command_action(command),
        Command::CreateNamespace { .. } => ("create-namespace", admin),
        Command::DeleteNamespace { .. } => ("delete-namespace", admin),
        Command::ForceRelease { .. } | Command::Lock(LockCommand::Revoke { .. }) => ("force-release", admin),
        Command::Lock(LockCommand::RevokeSession { .. }) => ("force-end-session", admin),
        Command::Lock(LockCommand::Confirm { .. }) => ("acquire", write),
        Command::Access(AccessChange::Delete { .. }) => ("delete-policy", admin),
        Command::Access(AccessChange::Put(_) | AccessChange::SetKeys { .. }) => ("put-policy", admin),
        Command::CreateSession { .. } => ("create-session", write),
        Command::EndSession { .. } | Command::Lock(LockCommand::Forfeit { .. }) => ("end-session", write),
        Command::Acquire(_)
        | Command::AcquireSet(_)
        | Command::Lock(LockCommand::Acquire { .. } | LockCommand::AcquireProvisionally { .. }) => {
            ("acquire", write)
        }
        Command::Lock(LockCommand::Close(_)) => ("hold-for-maintenance", admin),
        Command::Lock(LockCommand::Downgrade { .. }) => ("downgrade", write),
        Command::Release { .. } | Command::CancelWait(_) | Command::Lock(LockCommand::Withdraw { .. }) => {
            ("release", write)
        }
        Command::Proclaim(_) => ("proclaim", write),
        Command::PutConfig(_) => ("put-key", write),
        Command::DeleteConfig(_) => ("delete-key", write),
        Command::RollbackConfig(_) => ("rollback-key", write),
        Command::Txn(_) => ("txn", write),
        Command::WriteBatch(batch) if batch.prune && batch.changes.is_empty() => ("delete-prefix", write),
        Command::WriteBatch(_) => ("write-batch", write),
        Command::RollbackPrefix(_) => ("rollback-prefix", write),
        Command::SetSchema(set) if set.document.is_some() => ("put-schema", admin),
        Command::SetSchema(_) => ("delete-schema", admin),
        Command::Etcd(EtcdCommand::Txn { .. }) => ("txn", write),
        Command::Etcd(EtcdCommand::GrantLease { .. }) => ("create-session", write),
        Command::Etcd(EtcdCommand::RevokeLease { .. }) => ("end-session", write),
        Command::Etcd(EtcdCommand::Compact { .. }) => ("compact", write),
        Command::History(HistoryCommand::SetRetention { .. }) => ("set-retention", admin),
        Command::History(HistoryCommand::Erase(_)) => ("erase", admin),
        Command::History(HistoryCommand::MarkSecret { is_secret, .. }) => {
            (if *is_secret { "mark-secret" } else { "unmark-secret" }, admin)
        }
        Command::History(HistoryCommand::Release(release)) => match release.action {
            ReleaseAction::Create(_) => ("create-release", admin),
            ReleaseAction::Delete(_) => ("delete-release", admin),
            _ if matches!(
                release.action.rollout(),
                Some(RolloutAction::Abort { .. } | RolloutAction::Rollback { .. })
            ) =>
            {
                ("withdraw-release", admin)
            }
            ReleaseAction::Rollout(_)
            | ReleaseAction::Recorded { .. }
            | ReleaseAction::WithOptions { .. }
            | ReleaseAction::SetCohort { .. } => ("roll-out-release", admin),
        },
        Command::Tree(tree) => match tree.action {
            TreeAction::Connect { .. } | TreeAction::Open { .. } => ("create-session", write),
            TreeAction::Identify { .. } => ("identify-session", write),
            TreeAction::Resume { .. } => ("resume-session", write),
            TreeAction::Write { .. } => ("write-znodes", write),
            TreeAction::Import(_) => ("import-znodes", admin),
            TreeAction::Create | TreeAction::DeleteContainers => ("maintain", admin),
        },
        Command::HoldLock { .. } => ("hold", write),
        Command::Found { .. }
        | Command::Tick
        | Command::History(HistoryCommand::Trim(_) | HistoryCommand::Convert { .. })
        | Command::Expire(_)
        | Command::Compact(_)
        | Command::SetEncryptionKey { .. }
        | Command::NoteLease(_)
        | Command::Operate(_)
        | Command::Succession(_)
        | Command::Etcd(EtcdCommand::Advertise { .. } | EtcdCommand::Serve { .. }) => ("maintain", admin),
    }
}

/// Names the resource. The text never contains a value.
impl fmt::Display for AccessRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(command) => write_command(f, command),
            Self::Renew(id) | Self::Session(id) => write!(f, "sessions/{id}"),
            Self::Watch(Subject::Session(id)) => Self::Session(id).fmt(f),
            Self::Watch(Subject::Lock(lock)) => Self::Lock(lock).fmt(f),
            Self::Watch(Subject::Config { namespace, prefixes }) => match prefixes.exact_key() {
                Some(key) => Self::Key(namespace, key).fmt(f),
                None => write!(f, "{namespace}/keys/{}*", prefixes.as_slice().join("*,")),
            },
            Self::EtcdRead(namespace, txn) => write_etcd_keys(f, namespace, txn),
            Self::EtcdWatch(watch) => write!(f, "{}/keys/{}", watch.namespace, span_text(&watch.span)),
            Self::Key(namespace, key) => write!(f, "{namespace}/keys/{key}"),
            Self::Prefix(namespace, resource, prefix) => write!(f, "{namespace}/{resource}/{prefix}*"),
            Self::Tree(namespace) => write!(f, "{namespace}/keys/*"),
            Self::Lock(LockRef { namespace, lock }) => match lock.as_election() {
                Some(election) => write!(f, "{namespace}/elections/{election}"),
                None => write!(f, "{namespace}/locks/{lock}"),
            },
            Self::Claim(ClaimRef { lock, claim }) if lock.lock.is_lock_sets() => {
                write!(f, "{}/lock-sets/{claim}", lock.namespace)
            }
            Self::Claim(ClaimRef { lock, claim }) => {
                write!(f, "{}/claims/{claim}", AccessRequest::Lock(lock))
            }
            Self::Namespace(name) => write!(f, "namespaces/{name}"),
            Self::Own(resource) => f.write_str(resource),
            Self::Monitor => f.write_str("cluster"),
            Self::Privileged { resource, .. } => f.write_str(resource),
        }
    }
}

fn write_command(f: &mut fmt::Formatter<'_>, command: &Command) -> fmt::Result {
    let resource = match command {
        Command::As { command, .. }
        | Command::Annotated { command, .. }
        | Command::Holding { command, .. } => AccessRequest::Write(command),
        Command::CreateNamespace { name } | Command::DeleteNamespace { name } => {
            AccessRequest::Namespace(name)
        }
        Command::CreateSession { id, .. }
        | Command::EndSession { id }
        | Command::Lock(LockCommand::Forfeit { session: id } | LockCommand::RevokeSession { session: id }) => {
            AccessRequest::Session(id)
        }
        Command::Lock(LockCommand::Close(close)) => AccessRequest::Lock(&close.lock),
        Command::Acquire(acquire)
        | Command::Lock(
            LockCommand::Acquire { acquire, .. } | LockCommand::AcquireProvisionally { acquire, .. },
        ) => AccessRequest::Claim(acquire.claim.clone()),
        Command::AcquireSet(set) => {
            let locks: Vec<_> = set.locks.keys().map(|lock| lock.as_str()).collect();
            return write!(f, "{}/lock-sets/{} ({})", set.namespace, set.claim, locks.join(","));
        }
        Command::History(
            HistoryCommand::Release(ReleaseCommand { namespace, prefix, .. })
            | HistoryCommand::MarkSecret { namespace, prefix, .. },
        ) => AccessRequest::Prefix(namespace, Resource::Keys, prefix),
        Command::HoldLock { claim, .. }
        | Command::Release { claim }
        | Command::Lock(
            LockCommand::Downgrade { claim }
            | LockCommand::Confirm { claim }
            | LockCommand::Withdraw { claim },
        ) => AccessRequest::Claim(claim.clone()),
        Command::Tree(tree) if tree.ops().next().is_none() => AccessRequest::Namespace(&tree.namespace),
        Command::Tree(tree) => return write_paths(f, &tree.namespace, tree.ops().map(ZnodeOp::path)),
        Command::CancelWait(wait) => AccessRequest::Claim(wait.claim.clone()),
        Command::ForceRelease { lock, .. } | Command::Lock(LockCommand::Revoke { lock, .. }) => {
            AccessRequest::Lock(lock)
        }
        Command::Proclaim(proclaim) => AccessRequest::Lock(&proclaim.election),
        Command::PutConfig(put) => AccessRequest::Key(&put.namespace, &put.key),
        Command::DeleteConfig(delete) => AccessRequest::Key(&delete.namespace, &delete.key),
        Command::RollbackConfig(rollback) => AccessRequest::Key(&rollback.namespace, &rollback.key),
        Command::Txn(txn) => {
            let keys = txn.success.iter().chain(&txn.failure).map(TxnOp::key);
            return write_keys(f, &txn.namespace, keys.map(ConfigKey::as_str));
        }
        Command::WriteBatch(batch) => {
            let pruned = batch.prune.then(|| format!("{}*", batch.prefix));
            let keys = batch.changes.keys().map(ConfigKey::as_str);
            return write_keys(f, &batch.namespace, pruned.as_deref().into_iter().chain(keys));
        }
        Command::RollbackPrefix(rollback) => {
            AccessRequest::Prefix(&rollback.namespace, Resource::Keys, &rollback.prefix)
        }
        Command::SetSchema(set) => return write!(f, "{}/schemas/{}*", set.namespace, set.prefix),
        Command::Access(AccessChange::Put(record)) => return write!(f, "{}s/{}", record.kind(), record.name),
        Command::Access(AccessChange::Delete { kind, name }) => return write!(f, "{kind}s/{name}"),
        Command::Etcd(EtcdCommand::Txn { namespace, txn }) => AccessRequest::EtcdRead(namespace, txn),
        Command::Etcd(EtcdCommand::GrantLease { id, .. } | EtcdCommand::RevokeLease { id }) => {
            return write!(f, "{}", AccessRequest::Session(&SessionId::lease(*id)));
        }
        Command::History(HistoryCommand::Erase(erase)) => {
            let rest = if erase.span.is_single() { "" } else { "*" };
            return write!(
                f,
                "{}/keys/{}{rest}",
                erase.namespace,
                span_text(&KeySpan::single(erase.span.key.clone()))
            );
        }
        Command::History(HistoryCommand::SetRetention { namespace: Some(namespace), .. })
        | Command::Etcd(EtcdCommand::Compact { namespace, .. }) => AccessRequest::Namespace(namespace),
        Command::History(_)
        | Command::Access(AccessChange::SetKeys { .. })
        | Command::Etcd(EtcdCommand::Advertise { .. } | EtcdCommand::Serve { .. })
        | Command::Found { .. }
        | Command::Tick
        | Command::Expire(_)
        | Command::SetEncryptionKey { .. }
        | Command::NoteLease(_)
        | Command::Operate(_)
        | Command::Succession(_)
        | Command::Compact(_) => AccessRequest::Monitor,
    };
    write!(f, "{resource}")
}

/// Names a key, or a range by its bounds.
fn span_text(span: &KeySpan) -> String {
    let text = |bound: &[u8]| {
        ConfigKey::from_bytes(&bound[..bound.len().min(KEY_BYTES_MAX)]).map(String::from).unwrap_or_default()
    };
    if span.is_single() { text(&span.key) } else { format!("{}..{}", text(&span.key), text(&span.end)) }
}

fn write_etcd_keys(f: &mut fmt::Formatter<'_>, namespace: &NamespaceName, txn: &EtcdTxn) -> fmt::Result {
    let keys = txn.ops().into_iter().filter_map(|op| match op {
        EtcdOp::Range(range) => Some(span_text(&range.span)),
        EtcdOp::Delete { span, .. } => Some(span_text(span)),
        EtcdOp::Put(put) => Some(put.key.to_string()),
        EtcdOp::Txn(_) => None,
    });
    write_keys(f, namespace, keys.collect::<Vec<_>>().iter().map(String::as_str))
}

/// The znodes of one request of a ZooKeeper client, as a resource.
pub(super) struct Znodes<'a, I>(pub(super) &'a NamespaceName, pub(super) I);

impl<'a, I: Iterator<Item = &'a str> + Clone> fmt::Display for Znodes<'a, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_paths(f, self.0, self.1.clone())
    }
}

fn write_paths<'p>(
    f: &mut fmt::Formatter<'_>,
    namespace: &NamespaceName,
    paths: impl Iterator<Item = &'p str>,
) -> fmt::Result {
    // A path is not validated yet.
    write_keys(
        f,
        namespace,
        paths.map(|path| if path.len() <= ANY_KEY_BYTES_MAX { path } else { "(too long)" }),
    )
}

fn write_keys<'k>(
    f: &mut fmt::Formatter<'_>,
    namespace: &NamespaceName,
    mut keys: impl Iterator<Item = &'k str>,
) -> fmt::Result {
    let named: Vec<_> = keys.by_ref().take(TXN_KEYS_LOGGED_MAX).collect();
    write!(f, "{namespace}/keys/{}", named.join(","))?;
    match keys.count() {
        0 => Ok(()),
        omitted => write!(f, " and {omitted} more"),
    }
}
