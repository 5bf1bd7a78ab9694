//! Secret values: their marks, and keeping them from the role `viewer`.
//!
//! Whatever returns values passes them through a [`SecretGuard`], on a state that is not older than they are. A caller who is no
//! viewer has none, which the policy alone tells, so its reads cost no row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::access::{Checked, Need, Policy, Requester, Resource, Verb};
use holdfast_core::domain::{
    Command, ConfigEntry, ConfigItem, Fault, HistoryCommand, KeyDiff, KeySpan, Layerings, ReleaseAction,
    ReleaseCommand, ReplayKey, Secrets, Tables, View,
};
use holdfast_core::{ConfigKey, NamespaceName, Revision};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::attempts::Effect;
use super::read::StateAt;
use super::request::AccessRequest;
use super::write::Propose;
use super::{Caller, Query, ReadMode, Result, Revised, Service, ServiceError};

/// Gets each config value of a result, with its key and a revision that identifies it.
pub type ValueVisitor<'a> = dyn FnMut(&ConfigKey, Revision, &mut Bytes) + 'a;

pub(super) fn visit_items<'a>(
    items: impl IntoIterator<Item = &'a mut ConfigItem>,
    visit: &mut ValueVisitor<'_>,
) {
    items.into_iter().for_each(|item| visit(&item.key, item.mod_revision, &mut item.value));
}

pub(super) fn visit_entries<'a>(
    entries: impl IntoIterator<Item = &'a mut ConfigEntry>,
    visit: &mut ValueVisitor<'_>,
) {
    for ConfigEntry { key, mod_revision, value, .. } in entries {
        value.iter_mut().for_each(|value| visit(key, *mod_revision, value));
    }
}

pub(super) fn visit_diffs(diffs: &mut [KeyDiff], visit: &mut ValueVisitor<'_>) {
    visit_items(diffs.iter_mut().flat_map(|diff| diff.from.iter_mut().chain(&mut diff.to)), visit);
}

/// The layers of the releases, which take a row for each released prefix to read.
#[derive(Default)]
pub(crate) struct LayeringCache(Mutex<CachedLayerings>);

#[derive(Default)]
struct CachedLayerings {
    /// The id of the store's history, and the last change of any releases.
    read_at: (u64, Revision),
    by_namespace: BTreeMap<NamespaceName, Arc<Layerings>>,
}

impl LayeringCache {
    fn read(
        &self,
        view: &View<'_, impl Tables>,
        namespace: &NamespaceName,
    ) -> std::result::Result<Arc<Layerings>, Fault> {
        let now = (view.meta()?.history_id, view.releases_changed()?);
        {
            let cached = self.0.lock();
            if let Some(layerings) = cached.by_namespace.get(namespace).filter(|_| cached.read_at == now) {
                return Ok(Arc::clone(layerings));
            }
        }
        let layerings = Arc::new(view.layerings(namespace)?);
        let mut cached = self.0.lock();
        if cached.read_at != now {
            *cached = CachedLayerings { read_at: now, ..CachedLayerings::default() };
        }
        cached.by_namespace.insert(namespace.clone(), Arc::clone(&layerings));
        Ok(layerings)
    }
}

/// Decides which values of a namespace a viewer may get.
pub(super) struct SecretGuard<'a> {
    policy: Arc<Policy>,
    requester: &'a Requester,
    namespace: &'a NamespaceName,
    secrets: Secrets,
}

impl SecretGuard<'_> {
    /// Checks the right to the value of a key.
    pub(super) fn check(&self, key: &ConfigKey) -> Checked {
        if !self.secrets.cover(key.as_str()) {
            return Ok(());
        }
        self.policy.check_secret(self.requester, Need::key(self.namespace, Verb::Read, key))
    }

    /// Checks the right to every value that a span could have.
    pub(super) fn check_span(&self, span: &KeySpan) -> Checked {
        if span.is_single() {
            return ConfigKey::from_bytes(&span.key).map_or(Ok(()), |key| self.check(&key));
        }
        let overlaps = |prefix: &&str| {
            // The bytes of a text with an escape are unknown from there on.
            let bytes = prefix.split(ConfigKey::ESCAPE).next().unwrap_or_default().as_bytes();
            !span.is_empty() && (span.key.starts_with(bytes) || span.contains(bytes))
        };
        let check = |need| self.policy.check_secret(self.requester, need);
        check(span.need(self.namespace, Verb::Read)).or_else(|_| {
            let mut secrets = self.secrets.prefixes().filter(overlaps);
            secrets.try_for_each(|prefix| {
                check(Need::prefix(self.namespace, Verb::Read, Resource::Keys, prefix))
            })
        })
    }

    /// Checks the right to all values of a result.
    pub(super) fn check_result<Q: Query>(&self, query: &Q, result: &mut Q::Output) -> Checked {
        let mut checked = Ok(());
        query.visit_values(result, &mut |key, _, _| {
            if checked.is_ok() {
                checked = self.check(key);
            }
        });
        checked
    }

    /// Replaces a value that the viewer may not get. The stand-ins of different versions differ.
    pub(super) fn mask(&self, key: &ConfigKey, revision: Revision, value: &mut Bytes) {
        if self.check(key).is_err() {
            *value = format!("(secret of revision {revision})").into();
        }
    }
}

impl Service {
    /// Returns the secret prefixes of a namespace, with those of the overrides.
    pub(super) fn secrets(
        &self,
        view: &View<'_, impl Tables>,
        namespace: &NamespaceName,
    ) -> std::result::Result<Secrets, Fault> {
        view.secrets(namespace, || self.layerings.read(view, namespace))
    }

    /// Returns a guard if the requester is a viewer, whether or not the policy is enforced.
    pub(super) fn secret_guard<'a>(
        &self,
        view: &View<'_, impl Tables>,
        requester: &'a Requester,
        namespace: &'a NamespaceName,
    ) -> std::result::Result<Option<SecretGuard<'a>>, Fault> {
        let policy = self.policy();
        if !policy.is_viewer(requester, namespace) {
            return Ok(None);
        }
        Ok(Some(SecretGuard { policy, requester, namespace, secrets: self.secrets(view, namespace)? }))
    }

    /// Returns whether secret values of a namespace are kept from a requester.
    pub(super) fn is_guarded(&self, requester: &Requester, namespace: &NamespaceName) -> bool {
        requester.is_enforced && self.policy().is_viewer(requester, namespace)
    }

    /// Checks values that this node has read before, against its present state.
    pub(super) fn check_values(
        &self,
        requester: &Requester,
        namespace: &NamespaceName,
        check: impl FnOnce(&SecretGuard<'_>) -> Checked,
    ) -> Result<()> {
        if !self.is_guarded(requester, namespace) {
            return Ok(());
        }
        let guard = self.raft.read(|view| self.secret_guard(view, requester, namespace))?;
        Ok(guard.as_ref().map_or(Ok(()), check)?)
    }

    /// Checks that a caller could read the value of a key if that is secret.
    ///
    /// # Errors
    /// It has only the role `viewer` for that key.
    pub fn check_secret(&self, caller: &Caller, namespace: &NamespaceName, key: &ConfigKey) -> Result<()> {
        if !self.is_guarded(caller.requester(), namespace) {
            return Ok(());
        }
        Ok(self.policy().check_secret(caller.requester(), Need::key(namespace, Verb::Read, key))?)
    }

    /// Like [`Self::read`], but gives a viewer stand-ins for secret values instead of a denial.
    pub async fn read_masked<Q: Query>(
        &self,
        caller: &Caller,
        mode: ReadMode,
        query: Q,
    ) -> Result<Revised<Q::Output>> {
        let namespace = query.request().keys_namespace().cloned();
        let Some(namespace) = namespace.filter(|it| Q::HAS_VALUES && self.is_guarded(caller.requester(), it))
        else {
            return self.read(caller, mode, query).await;
        };
        // The leader would deny it, so this node reads.
        if mode != ReadMode::Stale {
            self.catch_up(caller).await?;
        }
        let audited = self.begin(caller, query.request());
        let requester = caller.requester().clone();
        let scanned = query.clone();
        let read = self.scan_state(caller, move |state| {
            let mut result = state.read_as(&requester, &scanned.request(), |state| scanned.run(state))?;
            if let Some(guard) = state.service.secret_guard(state.view, &requester, &namespace)? {
                scanned
                    .visit_values(&mut result, &mut |key, revision, value| guard.mask(key, revision, value));
            }
            Ok(result)
        });
        audited.finish(read.await)
    }

    /// Marks, on the leader, the overrides that stay secret only through what a command may delete: releases, or the history of
    /// a deleted key. Its caller needs no right for that, and could not remove a mark either.
    pub(super) async fn keep_overrides_secret(&self, command: &HistoryCommand) -> Result<()> {
        let marks = if let HistoryCommand::Erase(erase) = command {
            self.marks_for_lost_overrides(&erase.namespace, |_| ()).await?
        } else if let HistoryCommand::Release(release) = command {
            self.marks_for_released_overrides(release).await?
        } else {
            return Ok(());
        };
        for mark in marks {
            self.propose(&Requester::ANONYMOUS, mark, None, Effect::Idempotent).await?;
        }
        Ok(())
    }

    async fn marks_for_released_overrides(&self, command: &ReleaseCommand) -> Result<Vec<Command>> {
        let ReleaseCommand { namespace, prefix, action } = command;
        if !matches!(action, ReleaseAction::Create(_) | ReleaseAction::Delete(_)) {
            return Ok(Vec::new());
        }
        let remaining = if let ReleaseAction::Create(new) = action {
            // The older ones go one by one.
            vec![[&new.base[..], std::slice::from_ref(prefix)].concat()]
        } else {
            let stays =
                |name: &str| matches!(action, ReleaseAction::Delete(Some(deleted)) if deleted != name);
            let kept = self.raft.read(|view| view.releases(namespace, prefix))?.kept;
            kept.into_iter().filter(|it| stays(&it.name)).map(|it| it.prefixes).collect()
        };
        let prefix = prefix.clone();
        let change = move |layerings: &mut Layerings| {
            layerings.retain(|layers, _| layers.last() != Some(&prefix));
            layerings.extend(remaining.into_iter().map(|layers| (layers, BTreeSet::new())));
        };
        self.marks_for_lost_overrides(namespace, change).await
    }

    /// Marks overrides before this node deletes history, which may have the only trace of a key that they override.
    pub(super) async fn mark_overrides_of_deleted_keys(&self, namespace: &NamespaceName) -> Result<()> {
        for mark in self.marks_for_lost_overrides(namespace, |_| ()).await? {
            self.propose_own(&Propose::new(mark, None)).await?;
        }
        Ok(())
    }

    async fn marks_for_lost_overrides(
        &self,
        namespace: &NamespaceName,
        change: impl FnOnce(&mut Layerings) + Send + 'static,
    ) -> Result<Vec<Command>> {
        let raft = self.raft.clone();
        let scanned = namespace.clone();
        let lost =
            tokio::task::spawn_blocking(move || raft.read(|view| view.overrides_lost(&scanned, change)));
        let lost = lost.await.map_err(|_| ServiceError::shutting_down())??;
        let mark =
            |prefix| HistoryCommand::MarkSecret { namespace: namespace.clone(), prefix, is_secret: true };
        Ok(lost.into_iter().map(mark).map(Command::History).collect())
    }

    /// Marks a prefix as secret, or removes the mark.
    pub async fn mark_secret(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        prefix: String,
        is_secret: bool,
        replay: Option<ReplayKey>,
    ) -> Result<Revision> {
        let command = Command::History(HistoryCommand::MarkSecret { namespace, prefix, is_secret });
        Ok(self.write(caller, Propose::new(command, replay)).await?.revision)
    }
}

impl StateAt<'_> {
    /// Decides whether a requester may get the values of a query's result, whether or not the policy is enforced.
    pub(super) fn check_values<Q: Query>(
        &self,
        requester: &Requester,
        query: &Q,
        result: &mut Q::Output,
    ) -> Result<Checked> {
        let request = query.request();
        let Some(namespace) = request.keys_namespace().filter(|_| Q::HAS_VALUES) else { return Ok(Ok(())) };
        let guard = self.service.secret_guard(self.view, requester, namespace)?;
        Ok(guard.map_or(Ok(()), |guard| guard.check_result(query, result)))
    }
}

/// Lists the secret prefixes of a namespace, with those of the overrides, that apply to a key that the reader may read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListSecretPrefixes(pub NamespaceName);

impl Query for ListSecretPrefixes {
    type Output = Vec<String>;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Namespace(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Vec<String>> {
        state.check_namespace(&self.0)?;
        let is_shown = |prefix: &&str| {
            state
                .restricted_reader()
                .is_none_or(|(policy, reader)| policy.may_read_under(reader, &self.0, prefix))
        };
        Ok(state
            .service
            .secrets(state.view, &self.0)?
            .prefixes()
            .filter(is_shown)
            .map(str::to_owned)
            .collect())
    }
}
