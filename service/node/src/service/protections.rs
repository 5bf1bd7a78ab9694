//! The rights that a request needs because of what its keys are: znodes, or secret values.
//!
//! Apply is frozen without them. So the node that receives a write checks them, and the leader does so again before it proposes it.

use holdfast_core::access::{Checked, NamePattern, Need, Policy, Requester, Resource, Rule, Verb, authorize};
use holdfast_core::domain::{
    Command, Compare, EtcdCommand, EtcdOp, EtcdTarget, EtcdTxn, Fault, KeyTest, SortTarget, Tables, Txn,
    TxnOp, View,
};
use holdfast_watch::Subject;

use super::request::AccessRequest;
use super::secrets::SecretGuard;
use super::{Result, Service};

impl Service {
    /// Decides a request on one state, whether or not the policy is enforced.
    pub(super) fn check_request(
        &self,
        view: &View<'_, impl Tables>,
        policy: &Policy,
        requester: &Requester,
        request: &AccessRequest<'_>,
    ) -> std::result::Result<Checked, Fault> {
        match request.check(view, policy, requester)? {
            Ok(()) => self.check_protections(view, policy, requester, request),
            denied => Ok(denied),
        }
    }

    fn check_protections(
        &self,
        view: &View<'_, impl Tables>,
        policy: &Policy,
        requester: &Requester,
        request: &AccessRequest<'_>,
    ) -> std::result::Result<Checked, Fault> {
        let Some(namespace) = request.keys_namespace().filter(|_| requester.principal().is_some()) else {
            return Ok(Ok(()));
        };
        // Only ZooKeeper's port knows the identities that ACLs name. An owner may read every value.
        if view.is_tree_open(namespace)?.is_some() {
            return Ok(authorize(policy, requester, &[Need::Owner(namespace.clone())]));
        }
        let guarded = |check: &dyn Fn(&SecretGuard<'_>) -> Checked| {
            Ok(self.secret_guard(view, requester, namespace)?.map_or(Ok(()), |guard| check(&guard)))
        };
        if let AccessRequest::Write(command) = request {
            if let Command::Txn(txn) = command.inner() {
                return guarded(&|guard| guard.check_txn(txn));
            }
            if let Command::Etcd(EtcdCommand::Txn { txn, .. }) = command.inner() {
                return guarded(&|guard| guard.check_etcd_txn(txn));
            }
        } else if let AccessRequest::Watch(Subject::Config { prefixes, .. }) = request
            && let Some(key) = prefixes.exact_key()
        {
            return guarded(&|guard| guard.check(key));
        }
        Ok(Ok(()))
    }

    /// Decides a single right as the requests that need it are decided.
    pub(super) fn check_need(&self, policy: &Policy, requester: &Requester, need: &Need) -> Result<Checked> {
        let granted = authorize(policy, requester, std::slice::from_ref(need));
        let (Ok(()), Need::Rule { namespace, rule: Rule { verb, resource: Resource::Keys, name } }) =
            (&granted, need)
        else {
            return Ok(granted);
        };
        Ok(self.raft.read(|view| {
            if view.is_tree_open(namespace)?.is_some() {
                return Ok(authorize(policy, requester, &[Need::Owner(namespace.clone())]));
            }
            let secrets = self.secrets(view, namespace)?;
            let has_secret = match name {
                NamePattern::Exact(key) => secrets.cover(key),
                NamePattern::Prefix(prefix) => secrets.touch(prefix),
            };
            Ok(if *verb == Verb::Read && has_secret {
                policy.check_secret(requester, need.clone())
            } else {
                Ok(())
            })
        })?)
    }

    /// Checks a command on the leader. The node that received it may lag, or run a release that lacks these checks.
    pub(super) async fn check_before_proposal(&self, requester: &Requester, command: &Command) -> Result<()> {
        let request = AccessRequest::Write(command);
        if !requester.is_enforced || requester.principal().is_none() || request.keys_namespace().is_none() {
            return Ok(());
        }
        let decide =
            || self.raft.read(|view| self.check_protections(view, &self.policy(), requester, &request));
        if decide()?.is_ok() {
            return Ok(());
        }
        // A denial has no log entry, so it needs the checks of a linearizable read.
        Box::pin(self.raft.confirm_leadership()).await?;
        Ok(decide()??)
    }
}

/// A comparison reveals a value too, by bisection. Both branches count, as for every other right.
impl SecretGuard<'_> {
    pub(super) fn check_txn(&self, txn: &Txn) -> Checked {
        for condition in &txn.compare {
            if let Compare::Key { key, test: KeyTest::Value(..) } = condition {
                self.check(key)?;
            }
        }
        let mut gets = txn.success.iter().chain(&txn.failure).filter(|op| matches!(op, TxnOp::Get { .. }));
        gets.try_for_each(|op| self.check(op.key()))
    }

    /// Leaves the values of a transaction that cannot write to the check of its result, which knows the keys.
    pub(super) fn check_etcd_txn(&self, txn: &EtcdTxn) -> Checked {
        let mut compares = txn.compares().filter(|compare| matches!(compare.target, EtcdTarget::Value(_)));
        compares.try_for_each(|compare| self.check_span(&compare.span))?;
        let writes = !txn.is_read_only();
        for op in txn.ops() {
            if let EtcdOp::Range(range) = op
                && (range.sort_by == SortTarget::Value || (writes && !range.keys_only && !range.count_only))
            {
                self.check_span(&range.span)?;
            }
        }
        Ok(())
    }
}
