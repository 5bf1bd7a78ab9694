//! Derives the rights that a command needs, and checks them together with the owners of the sessions that it uses.
//!
//! Rights are checked before owners, so a denial does not reveal the claims of a lock that the requester may not use.

use crate::access::{Checked, Denial, NamePattern, Need, Policy, Principal, Requester, Resource, Verb};
use crate::domain::locks::claim::{self, ClaimTarget, KnownClaim};
use crate::domain::locks::lock::holder_with_token;
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    Acquire, AcquireSet, ClaimOwner, ClaimRef, Command, Compare, DeleteConfig, EtcdCommand, EtcdOp, EtcdTxn,
    Fault, Guard, Proclaim, PutConfig, RollbackConfig, RollbackPrefix, SetSchema, Table, Tables, Txn, TxnOp,
    View, WaitRef, WriteBatch, tables::key, tables::record,
};
use crate::domain::{Erase, HistoryCommand, LockCommand, Maintenance, TreeAction, TreeCommand};
use crate::domain::{ReleaseAction, ReleaseCommand};
use crate::{ConfigKey, NamespaceName, SessionId};

/// Authorization against the state. Like [`authorize`](crate::access::authorize), these methods decide the same whether or
/// not the policy is enforced for the request.
impl<T: Tables> View<'_, T> {
    /// Checks a command as apply would in this state, without applying it.
    pub fn check_command(
        &self,
        policy: &Policy,
        requester: &Requester,
        command: &Command,
    ) -> Result<Checked, Fault> {
        run(*self, policy, requester, |check| check.command(command))
    }

    /// Checks an etcd transaction.
    pub fn check_etcd_txn(
        &self,
        policy: &Policy,
        requester: &Requester,
        namespace: &NamespaceName,
        txn: &EtcdTxn,
    ) -> Result<Checked, Fault> {
        run(*self, policy, requester, |check| check.etcd_txn(namespace, txn))
    }

    /// Checks a read or watch of a session, live or ended. An unknown id passes for every requester that may create sessions.
    pub fn check_session(
        &self,
        policy: &Policy,
        requester: &Requester,
        id: &SessionId,
    ) -> Result<Checked, Fault> {
        run(*self, policy, requester, |check| check.session_read(id))
    }

    /// Checks a renewal of a session: the requester must own it, and still have the right to all its claims and keys.
    pub fn check_renewal(
        &self,
        policy: &Policy,
        requester: &Requester,
        id: &SessionId,
    ) -> Result<Checked, Fault> {
        run(*self, policy, requester, |check| check.session(id).and_then(|()| check.contents(id)))
    }

    /// Checks a read of a claim, or of all parts of a lock set.
    pub fn check_claim_read(
        &self,
        policy: &Policy,
        requester: &Requester,
        claim: &ClaimRef,
    ) -> Result<Checked, Fault> {
        run(*self, policy, requester, |check| check.claim_read(claim))
    }
}

/// Checks the requester's credential, and then runs `steps` unless it is the admin token.
pub(super) fn run<T: Tables>(
    view: View<'_, T>,
    policy: &Policy,
    requester: &Requester,
    steps: impl FnOnce(Check<'_, T>) -> Step,
) -> Result<Checked, Fault> {
    let principal = match policy.restricted_principal(requester) {
        Ok(Some(principal)) => principal,
        decided => return Ok(decided.map(drop)),
    };
    match steps(Check { view, policy, principal, ignores_owners: false }) {
        Ok(()) => Ok(Ok(())),
        Err(CheckError::Denied(denial)) => Ok(Err(denial)),
        Err(CheckError::Fault(fault)) => Err(fault),
    }
}

/// The reason why a check ends early.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error(transparent)]
    Fault(#[from] Fault),
}

type Step = Result<(), CheckError>;

/// The checks for a principal whose credential is valid.
pub(super) struct Check<'a, T: Tables> {
    view: View<'a, T>,
    policy: &'a Policy,
    principal: &'a Principal,
    /// A seeded bug.
    ignores_owners: bool,
}

impl<T: Tables> Check<'_, T> {
    pub(super) const fn ignoring_owners(self, ignores_owners: bool) -> Self {
        Self { ignores_owners, ..self }
    }

    /// The patterns name every field, so that a new one cannot be added without a decision here.
    pub(super) fn command(&self, command: &Command) -> Step {
        match command {
            Command::As { requester: _, command }
            | Command::Annotated { annotation: _, command }
            | Command::Holding { claims: _, command } => self.command(command),
            Command::Found { .. }
            | Command::Tick
            | Command::Expire(_)
            | Command::Compact(_)
            | Command::CreateNamespace { .. }
            | Command::DeleteNamespace { .. }
            | Command::SetEncryptionKey { .. }
            | Command::NoteLease(_)
            | Command::Lock(LockCommand::Withdraw { claim: _ })
            | Command::Operate(_)
            | Command::Succession(_)
            | Command::Access(_) => self.need(&Need::Admin),
            // A repeated creation renews the session.
            Command::CreateSession { id, spec: _ } => self.session(id).and_then(|()| self.contents(id)),
            Command::EndSession { id }
            | Command::Lock(
                LockCommand::Forfeit { session: id } | LockCommand::RevokeSession { session: id },
            ) => self.session(id),
            Command::Acquire(acquire)
            | Command::Lock(
                LockCommand::Acquire { acquire, min_hold_ms: _ }
                | LockCommand::AcquireProvisionally { acquire, min_hold_ms: _ },
            ) => {
                let Acquire { claim, owner, mode: _, if_held: _, label: _ } = acquire;
                self.need(&Need::lock(Verb::Acquire, &claim.lock))?;
                match owner {
                    ClaimOwner::Session(id) => self.session(id)?,
                    ClaimOwner::OwnSession { ttl_ms: _ } => {}
                }
                self.claim_id(claim)
            }
            Command::AcquireSet(AcquireSet { namespace, claim, session, locks, if_held: _, label: _ }) => {
                for lock in locks.keys() {
                    self.need(&Need::lock_in(namespace, Verb::Acquire, lock))?;
                }
                if locks.is_empty() {
                    self.need(&Need::AnyLock { namespace: namespace.clone(), verb: Verb::Acquire })?;
                }
                self.session(session)?;
                self.claim_id(&ClaimRef::lock_set(namespace.clone(), claim.clone()))
            }
            Command::Release { claim }
            | Command::Lock(LockCommand::Confirm { claim })
            | Command::CancelWait(WaitRef { claim, enqueued: _ }) => self.release(claim),
            Command::ForceRelease { lock, token: _, reason: _ }
            | Command::Lock(
                LockCommand::Close(Maintenance { lock, for_ms: _, by: _, reason: _ })
                | LockCommand::Revoke { lock, token: _, reason: _ },
            ) => self.need(&Need::lock(Verb::Break, lock)),
            Command::Proclaim(proclaim) => self.proclaim(proclaim),
            Command::HoldLock { claim, min_hold_ms: _ } | Command::Lock(LockCommand::Downgrade { claim }) => {
                self.need(&Need::lock(Verb::Acquire, &claim.lock)).and_then(|()| self.release(claim))
            }
            Command::History(HistoryCommand::Release(ReleaseCommand { namespace, prefix, action })) => {
                self.need(&Need::prefix(namespace, Verb::Publish, Resource::Keys, prefix))?;
                let ReleaseAction::Create(release) = action else { return Ok(()) };
                release.base.iter().try_for_each(|base| {
                    self.need(&Need::prefix(namespace, Verb::Read, Resource::Keys, base))
                })
            }
            Command::PutConfig(PutConfig {
                namespace,
                key,
                session,
                guard,
                value: _,
                content_type: _,
                managed_by: _,
                precondition: _,
            }) => {
                self.guard(namespace, guard.as_ref())?;
                self.write(namespace, key, session.as_ref())
            }
            Command::DeleteConfig(DeleteConfig { namespace, key, guard, precondition: _ })
            | Command::RollbackConfig(RollbackConfig {
                namespace,
                key,
                guard,
                to: _,
                managed_by: _,
                precondition: _,
            }) => {
                self.guard(namespace, guard.as_ref())?;
                self.write(namespace, key, None)
            }
            Command::Tree(TreeCommand { namespace, unix_ms: _, action }) => {
                let all = |verb| self.need(&Need::prefix(namespace, verb, Resource::Keys, ""));
                match action {
                    TreeAction::Connect { .. } | TreeAction::Open { .. } => all(Verb::Read),
                    TreeAction::Resume { session, .. } | TreeAction::Identify { session, .. } => {
                        all(Verb::Read).and_then(|()| self.tree_session(*session))
                    }
                    TreeAction::Write { session, .. } => {
                        all(Verb::Write).and_then(|()| self.tree_session(*session))
                    }
                    TreeAction::Create | TreeAction::DeleteContainers | TreeAction::Import(_) => {
                        self.need(&Need::Admin)
                    }
                }
            }
            Command::Txn(txn) => self.txn(txn),
            Command::WriteBatch(WriteBatch { namespace, changes, prefix, prune, unchanged_since, guard }) => {
                self.guard(namespace, guard.as_ref())?;
                if *prune || unchanged_since.is_some() {
                    let verb = if *prune { Verb::Write } else { Verb::Read };
                    self.need(&Need::prefix(namespace, verb, Resource::Keys, prefix))?;
                }
                changes.keys().try_for_each(|key| self.write(namespace, key, None))?;
                // An empty batch still reveals whether the namespace exists.
                self.need(&Need::Namespace(namespace.clone()))
            }
            Command::RollbackPrefix(RollbackPrefix {
                namespace,
                prefix,
                guard,
                to: _,
                unchanged_since: _,
            }) => {
                self.guard(namespace, guard.as_ref())?;
                self.need(&Need::prefix(namespace, Verb::Write, Resource::Keys, prefix))
            }
            Command::SetSchema(SetSchema { namespace, prefix: _, document: _ }) => {
                self.need(&Need::Owner(namespace.clone()))
            }
            Command::Etcd(EtcdCommand::Txn { namespace, txn }) => self.etcd_txn(namespace, txn),
            Command::Etcd(EtcdCommand::GrantLease { id: _, ttl_ms: _ }) => self.need(&Need::Session),
            Command::Etcd(EtcdCommand::RevokeLease { id }) => {
                let id = SessionId::lease(*id);
                self.session(&id).and_then(|()| self.contents(&id))
            }
            Command::Etcd(EtcdCommand::Compact { namespace, revision: _ }) => {
                self.need(&Need::prefix(namespace, Verb::Write, Resource::Keys, ""))
            }
            Command::History(
                HistoryCommand::SetRetention { namespace: Some(namespace), retention: _ }
                | HistoryCommand::MarkSecret { namespace, prefix: _, is_secret: _ }
                | HistoryCommand::Erase(Erase { namespace, span: _, from: _ }),
            ) => self.need(&Need::Owner(namespace.clone())),
            Command::History(
                HistoryCommand::SetRetention { namespace: None, retention: _ }
                | HistoryCommand::Trim(_)
                | HistoryCommand::Convert { .. },
            )
            | Command::Etcd(EtcdCommand::Advertise { .. } | EtcdCommand::Serve { .. }) => {
                self.need(&Need::Admin)
            }
        }
    }

    /// Checks the conditions and both branches at every depth. The right to write includes that to read previous values.
    fn etcd_txn(&self, namespace: &NamespaceName, txn: &EtcdTxn) -> Step {
        txn.compares().try_for_each(|compare| self.need(&compare.span.need(namespace, Verb::Read)))?;
        for op in txn.ops() {
            match op {
                EtcdOp::Range(range) => self.need(&range.span.need(namespace, Verb::Read)),
                EtcdOp::Delete { span, prev_kv: _ } => self.need(&span.need(namespace, Verb::Write)),
                EtcdOp::Put(put) => {
                    let lease = put.lease.filter(|lease| *lease != 0).map(SessionId::lease);
                    self.write(namespace, &put.key, lease.as_ref())
                }
                EtcdOp::Txn(_) => Ok(()),
            }?;
        }
        self.need(&Need::Namespace(namespace.clone()))
    }

    fn need(&self, need: &Need) -> Step {
        Ok(self.policy.require(self.principal, need)?)
    }

    fn guard(&self, namespace: &NamespaceName, guard: Option<&Guard>) -> Step {
        guard
            .map_or(Ok(()), |Guard { lock, token: _ }| self.need(&Need::lock_in(namespace, Verb::Read, lock)))
    }

    fn write(&self, namespace: &NamespaceName, key: &ConfigKey, session: Option<&SessionId>) -> Step {
        self.need(&Need::key(namespace, Verb::Write, key))?;
        session.map_or(Ok(()), |id| self.session(id))
    }

    /// Checks both branches, because the outcome of the conditions must not decide whether a request is authorized.
    fn txn(&self, txn: &Txn) -> Step {
        let Txn { namespace, guard, compare, success, failure } = txn;
        self.guard(namespace, guard.as_ref())?;
        for condition in compare {
            self.need(&match condition {
                Compare::Key { key, test: _ } => Need::key(namespace, Verb::Read, key),
                Compare::Lock { lock, claim: _, token: _ } => Need::lock_in(namespace, Verb::Read, lock),
            })?;
        }
        for op in success.iter().chain(failure) {
            match op {
                TxnOp::Get { key } => self.need(&Need::key(namespace, Verb::Read, key)),
                TxnOp::Delete { key } => self.write(namespace, key, None),
                TxnOp::Put { key, session, value: _, content_type: _, managed_by: _ } => {
                    self.write(namespace, key, session.as_ref())
                }
            }?;
        }
        // An empty transaction still reveals whether the namespace exists.
        self.need(&Need::Namespace(namespace.clone()))
    }

    /// Returns whether the principal owns a session, or has the role `admin`.
    fn controls(&self, id: &SessionId) -> Result<bool, Fault> {
        Ok(self.ignores_owners
            || self.view.session_owner(id)?.as_ref() == Some(&self.principal.subject)
            || self.policy.granted_by(self.principal, &Need::Admin).is_some()
            || self.shares_restored_lease(id)?)
    }

    /// A snapshot of etcd does not say whose a lease is. So all who could delete its keys anyway may use it, as in etcd.
    fn shares_restored_lease(&self, id: &SessionId) -> Result<bool, Fault> {
        Ok(self.view.is_unclaimed_restored_lease(id)?
            && self.need(&Need::Session).is_ok()
            && self.denied_key(id)?.is_none())
    }

    fn not_owner(&self, session: Option<&SessionId>) -> Step {
        Err(Denial::NotOwner { subject: self.principal.subject.clone(), session: session.cloned() }.into())
    }

    /// Checks the use of a session id. The owner needs no right, so it can always clean up. An id that is neither live nor
    /// owned passes, so that the client learns that its session is gone.
    fn session(&self, id: &SessionId) -> Step {
        if self.controls(id)? {
            return Ok(());
        }
        self.need(&Need::Session)?;
        if self.view.session_owner(id)?.is_some() || self.live_session(id)?.is_some() {
            return self.not_owner(Some(id));
        }
        Ok(())
    }

    /// A reader, too, must learn that its ZooKeeper session has expired.
    fn tree_session(&self, session: i64) -> Step {
        let id = SessionId::zookeeper(session);
        if self.controls(&id)? || self.live_session(&id)?.is_none() {
            Ok(())
        } else {
            self.not_owner(Some(&id))
        }
    }

    /// An ended session without an owner is hidden too, because a watch from an earlier revision would show its claims.
    fn session_read(&self, id: &SessionId) -> Step {
        if self.controls(id)? {
            return Ok(());
        }
        self.need(&Need::Session)?;
        if self.view.session(id)?.is_some() { self.not_owner(Some(id)) } else { Ok(()) }
    }

    fn live_session(&self, id: &SessionId) -> Result<Option<Session>, Fault> {
        record::read(self.view.tables(), Table::Session, &key::session(id))
    }

    /// Checks that the principal may still have every claim and key of a session.
    fn contents(&self, id: &SessionId) -> Step {
        let Some(session) = self.live_session(id)? else { return Ok(()) };
        let tables = self.view.tables();
        let claims = session.claims.all(tables, id)?;
        let denied_key = if session.claims.count() < session.owned { self.denied_key(id)? } else { None };
        // The parts of a lock set stand for the set.
        let locks = claims.iter().map(|claim| &claim.lock).filter(|lock| !lock.lock.is_lock_sets());
        let mut needs = locks.map(|lock| Need::lock(Verb::Acquire, lock)).chain(denied_key);
        let Some(need) = needs.find(|need| self.policy.granted_by(self.principal, need).is_none()) else {
            return Ok(());
        };
        Err(Denial::Renewal { subject: self.principal.subject.clone(), session: id.clone(), need }.into())
    }

    /// Returns the right to the first key of a session that the principal may not write. It skips all keys under a granted
    /// prefix, so its cost follows the number of rules and not that of keys.
    fn denied_key(&self, id: &SessionId) -> Result<Option<Need>, Fault> {
        let is_granted = |need: &Need| self.policy.granted_by(self.principal, need).is_some();
        let mut range = KeyRange::prefix(key::session_prefix(id));
        while let Some((row, _)) = record::rows(self.view.tables(), Table::SessionKey, &range, 1)?.pop() {
            let mut reader = KeyReader::new(Table::SessionKey, &row);
            reader.session()?;
            let (namespace, key) = reader.last_config()?;
            let need = Need::key(&namespace, Verb::Write, &key);
            if !is_granted(&need) {
                return Ok(Some(need));
            }
            let rules = self.policy.grants(self.principal).flat_map(|grant| grant.rules);
            let prefixes = rules.filter_map(|rule| match &rule.name {
                // Only a text without an escape is also a prefix of the key's bytes.
                NamePattern::Prefix(prefix) if !prefix.contains(ConfigKey::ESCAPE) => Some(prefix.as_str()),
                NamePattern::Prefix(_) | NamePattern::Exact(_) => None,
            });
            let granted = std::iter::once("").chain(prefixes).find(|prefix| {
                key.as_str().starts_with(prefix)
                    && is_granted(&Need::prefix(&namespace, Verb::Write, Resource::Keys, prefix))
            });
            let end = granted.and_then(|prefix| {
                let rows = [key::session_prefix(id), key::config_prefix(&namespace, prefix.as_bytes())];
                key::prefix_end(&rows.concat())
            });
            range = match end {
                Some(end) => range.not_before(&end),
                None => range.after(row),
            };
        }
        Ok(None)
    }

    /// Checks the id of a claim that is being acquired. Repeating a live one renews its implicit session.
    fn claim_id(&self, claim: &ClaimRef) -> Step {
        match claim::live(self.view.tables(), claim)? {
            Some(live) if !self.controls(&live.session)? => {
                Err(Denial::ClaimTaken { subject: self.principal.subject.clone() }.into())
            }
            Some(live) if live.own_ttl_ms.is_some() => self.contents(&live.session),
            Some(_) | None => Ok(()),
        }
    }

    /// The owner needs no right to release a claim, or to repeat the release. Any other id needs the right to create it.
    fn release(&self, claim: &ClaimRef) -> Step {
        let (session, is_live) = match claim::known(self.view.tables(), claim)? {
            Some(KnownClaim::Live(live)) => (Some(live.session), true),
            Some(KnownClaim::Ended(ended)) => (ended.session, false),
            None => (None, false),
        };
        if let Some(id) = session
            && self.controls(&id)?
        {
            return Ok(());
        }
        self.need(&Need::lock(Verb::Acquire, &claim.lock))?;
        // The release of a revoked claim opens its lock.
        if is_live || !self.view.revoked_grants(claim)?.is_empty() { self.not_owner(None) } else { Ok(()) }
    }

    /// A fencing token is no secret, so only the owner of the leader's claim may publish with it.
    fn proclaim(&self, proclaim: &Proclaim) -> Step {
        let Proclaim { election, token, value: _, content_type: _ } = proclaim;
        self.need(&Need::lock(Verb::Acquire, election))?;
        let tables = self.view.tables();
        let Some(claim) = holder_with_token(tables, election, *token)? else { return Ok(()) };
        match claim::live(tables, &ClaimRef { lock: election.clone(), claim })? {
            Some(leader) if !self.controls(&leader.session)? => self.not_owner(None),
            Some(_) | None => Ok(()),
        }
    }

    fn claim_read(&self, claim: &ClaimRef) -> Step {
        self.need(&Need::lock(Verb::Read, &claim.lock))?;
        if claim.lock.lock.is_lock_sets()
            && let Some(ClaimTarget::Set(locks)) =
                claim::live(self.view.tables(), claim)?.map(|set| set.target)
        {
            for lock in locks.keys() {
                self.need(&Need::lock_in(&claim.lock.namespace, Verb::Read, lock))?;
            }
        }
        Ok(())
    }
}
