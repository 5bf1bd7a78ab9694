//! Releases: named, immutable copies of the keys under one or more prefixes. As copies, they are exempt from retention.
//!
//! A release belongs to its last prefix. That prefix has one [`Releases`] row, which says which consumer gets which release.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::rollout::{Rollout, RolloutAction, Withdrawal};
use super::rollout_record::{Author, Cohort, RolloutOptions};
use crate::domain::entry::Entry;
use crate::domain::keys::config::ConfigHead;
use crate::domain::keys::prefix::{PlanError, split_fault};
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::tables::record;
use crate::domain::{ConfigItem, Fault, KeySpan, Rejection, Success, Table, Tables, View};
use crate::limits::{
    RELEASE_BYTES_MAX, RELEASE_KEYS_MAX, RELEASED_BYTES_MAX, RELEASED_PREFIXES_MAX, RELEASES_KEPT_DEFAULT,
};
use crate::{ConfigKey, LogTime, NamespaceName, Revision};

/// The size that a release counts besides its keys.
const OVERHEAD_BYTES: u64 = 4 << 10;

/// A command on the releases of a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseCommand {
    pub namespace: NamespaceName,
    pub prefix: String,
    pub action: ReleaseAction,
}

/// The change that a [`ReleaseCommand`] makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseAction {
    Create(NewRelease),
    /// Deletes one release that is not in use, or else all.
    Delete(Option<String>),
    Rollout(RolloutAction),
    /// The same with its author, and for a start with the deadline of each step.
    Recorded {
        action: RolloutAction,
        author: Option<Author>,
        deadline_ms: Option<u64>,
    },
    /// Replaces the cohort of the rollout, if nothing changed after `seen`.
    SetCohort {
        seen: Revision,
        cohort: Cohort,
    },
    /// A recorded start with options.
    WithOptions {
        action: RolloutAction,
        author: Option<Author>,
        deadline_ms: Option<u64>,
        options: RolloutOptions,
    },
}

impl ReleaseAction {
    /// Returns how it starts, advances or ends a rollout.
    #[must_use]
    pub const fn rollout(&self) -> Option<&RolloutAction> {
        match self {
            Self::Rollout(action) | Self::Recorded { action, .. } | Self::WithOptions { action, .. } => {
                Some(action)
            }
            Self::Create(_) | Self::Delete(_) | Self::SetCohort { .. } => None,
        }
    }
}

/// The parameters of a release of the current keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRelease {
    /// The prefixes before the one that it belongs to.
    pub base: Vec<String>,
    /// By default `v` and its number.
    pub name: Option<String>,
    pub message: String,
    pub caller: Option<String>,
    /// Changes how many of the newest releases are kept.
    pub keep: Option<u64>,
}

/// A release without its keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub name: String,
    /// The revision that created it, which identifies it.
    pub revision: Revision,
    pub time: LogTime,
    pub prefixes: Vec<String>,
    pub message: String,
    pub caller: Option<String>,
    pub keys: u64,
    pub bytes: u64,
    /// The release to which a rollback of this one returns.
    pub replaced: Option<Revision>,
}

/// The releases of a prefix, and their use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Releases {
    /// The revision of the last change.
    pub revision: Revision,
    /// The oldest first.
    pub kept: Vec<Release>,
    /// The release of every consumer that the rollout has not reached.
    pub current: Option<Revision>,
    pub rollout: Option<Rollout>,
    /// The end of the last rollout, if it was aborted.
    pub withdrawal: Option<Withdrawal>,
    keep: Option<u64>,
    created: u64,
}

/// The reason why a command on releases is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseRejection {
    #[error("the prefix has no such release")]
    NotFound,
    #[error("no key starts with {0:?}, so there is nothing to release")]
    EmptyPrefix(String),
    #[error("the release {0} already exists, and a release cannot be changed")]
    Exists(String),
    #[error("the release {0} is in use; roll out another one first")]
    InUse(String),
    #[error("another rollout is in progress; wait for it, promote it or abort it")]
    RolloutInProgress,
    #[error("no rollout is in progress")]
    NoRollout,
    #[error(
        "no release was current before this one, or that release was deleted; name the release to return to"
    )]
    NoPrevious,
    #[error("a release can have at most {RELEASE_KEYS_MAX} keys and {RELEASE_BYTES_MAX} bytes")]
    TooLarge,
    #[error(
        "a namespace can have releases of at most {RELEASED_PREFIXES_MAX} prefixes and {RELEASED_BYTES_MAX} bytes; delete some"
    )]
    NamespaceFull,
    #[error("these releases of {:?} have a value to erase, so delete them first: {}", .0, .1.join(" "))]
    HasErasedValue(String, Vec<String>),
}

impl From<ReleaseRejection> for PlanError {
    fn from(rejection: ReleaseRejection) -> Self {
        Rejection::Release(rejection).into()
    }
}

impl Releases {
    /// Returns the release with a name, or else the newest.
    pub fn named(&self, name: Option<&str>) -> Result<&Release, ReleaseRejection> {
        self.kept
            .iter()
            .rfind(|release| name.is_none_or(|name| release.name == name))
            .ok_or(ReleaseRejection::NotFound)
    }

    /// Returns the release that a revision created.
    #[must_use]
    pub fn get(&self, revision: Revision) -> Option<&Release> {
        self.kept.iter().find(|release| release.revision == revision)
    }

    pub(crate) fn in_use(&self) -> impl Iterator<Item = Revision> + use<> {
        self.current.into_iter().chain(self.rollout.as_ref().map(|rollout| rollout.release))
    }

    pub(super) fn previous(&self) -> Option<Revision> {
        Some(self.get(self.get(self.current?)?.replaced?)?.revision)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.kept
            .iter()
            .map(|release| OVERHEAD_BYTES + release.bytes + release.prefixes.concat().len() as u64)
            .sum()
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the releases of a prefix.
    pub fn releases(&self, namespace: &NamespaceName, prefix: &str) -> Result<Releases, Fault> {
        Ok(record::read(self.tables(), Table::Releases, &key::text_prefix(namespace, prefix))?
            .unwrap_or_default())
    }

    /// Returns the prefixes that have releases, each with their size.
    pub fn released_prefixes(&self, namespace: &NamespaceName) -> Result<BTreeMap<String, u64>, Fault> {
        Ok(record::read(self.tables(), Table::ReleasedPrefixes, &key::namespace(namespace))?
            .unwrap_or_default())
    }

    /// Returns the revision of the last change to the releases of any prefix.
    pub fn releases_changed(&self) -> Result<Revision, Fault> {
        Ok(record::read(self.tables(), Table::ReleasedPrefixes, key::CLUSTER_HISTORY)?.unwrap_or_default())
    }

    /// Returns the prefixes that have a rollout in progress.
    pub fn rollouts(&self) -> Result<Vec<(NamespaceName, String)>, Fault> {
        self.collect_all(Table::Rollout, |row, value| record::open(Table::Rollout, row, value))
    }

    /// Returns the items of a release, by key.
    pub fn release_items(&self, release: &Release) -> Result<Vec<ConfigItem>, Fault> {
        let row = key::revision_prefix(release.revision);
        record::read(self.tables(), Table::ReleaseItems, &row)?
            .ok_or_else(|| Fault::damaged(Table::ReleaseItems, &row, "the keys of the release are missing"))
    }

    /// Returns the number of keys under a prefix, and the revision of the newest of them.
    pub fn prefix_extent(&self, namespace: &NamespaceName, prefix: &str) -> Result<(u64, Revision), Fault> {
        let rows = KeyRange::prefix(key::config_prefix(namespace, prefix.as_bytes()));
        let mut extent = (0, Revision::ZERO);
        record::scan(self.tables(), Table::ConfigHead, &rows, |row, value| {
            let head: ConfigHead = record::open(Table::ConfigHead, row, value)?;
            extent = (extent.0 + 1, extent.1.max(head.mod_revision));
            Ok::<_, Fault>(true)
        })?;
        Ok(extent)
    }

    /// Checks that no release has a value that a key of the span no longer has.
    pub fn check_erasable(
        &self,
        namespace: &NamespaceName,
        span: &KeySpan,
    ) -> Result<Result<(), Rejection>, Fault> {
        for prefix in self.released_prefixes(namespace)?.into_keys() {
            let mut names = Vec::new();
            for release in self.releases(namespace, &prefix)?.kept {
                for item in
                    self.release_items(&release)?.iter().filter(|item| span.contains(item.key.as_bytes()))
                {
                    if self.config_get(namespace, &item.key)?.is_none_or(|now| now.value != item.value) {
                        names.push(release.name);
                        break;
                    }
                }
            }
            if !names.is_empty() {
                return Ok(Err(Rejection::Release(ReleaseRejection::HasErasedValue(prefix, names))));
            }
        }
        Ok(Ok(()))
    }

    /// Returns the items that a release of these prefixes would have now. Unlike there, a prefix may be empty.
    pub fn layer_items(
        &self,
        namespace: &NamespaceName,
        prefixes: &[String],
    ) -> Result<Result<Vec<ConfigItem>, Rejection>, Fault> {
        let mut used = Vec::new();
        for prefix in prefixes {
            let range = KeyRange::prefix(key::config_prefix(namespace, prefix.as_bytes()));
            if !record::rows(self.tables(), Table::ConfigHead, &range, 1)?.is_empty() {
                used.push(prefix);
            }
        }
        split_fault(self.copy_layers(namespace, used.into_iter()).map(|(items, _)| items))
    }

    /// Returns the items of a new release, and their size.
    fn copy_layers<'p>(
        &self,
        namespace: &NamespaceName,
        prefixes: impl Iterator<Item = &'p String>,
    ) -> Result<(Vec<ConfigItem>, u64), PlanError> {
        let (versions, bytes) = self.plan_release(namespace, prefixes)?;
        let mut items = Vec::new();
        for (key, revision) in versions {
            items.extend(self.config_version(namespace, &key, revision)?);
        }
        Ok((items, bytes))
    }

    /// Returns the versions that a release would copy, and their size.
    pub(crate) fn plan_release<'p>(
        &self,
        namespace: &NamespaceName,
        prefixes: impl Iterator<Item = &'p String>,
    ) -> Result<(BTreeMap<ConfigKey, Revision>, u64), PlanError> {
        let mut versions = BTreeMap::new();
        let mut bytes = 0;
        for prefix in prefixes {
            let range = KeyRange::prefix(key::config_prefix(namespace, prefix.as_bytes()));
            let rows = record::rows(self.tables(), Table::ConfigHead, &range, RELEASE_KEYS_MAX + 1)?;
            if rows.is_empty() {
                return Err(ReleaseRejection::EmptyPrefix(prefix.clone()).into());
            }
            for (row, value) in rows {
                let head: ConfigHead = record::open(Table::ConfigHead, &row, &value)?;
                if versions
                    .insert(KeyReader::new(Table::ConfigHead, &row).last_config()?.1, head.mod_revision)
                    .is_none()
                {
                    bytes += (row.len() + value.len()) as u64 + head.value_bytes;
                }
            }
            if versions.len() > RELEASE_KEYS_MAX || bytes > RELEASE_BYTES_MAX {
                return Err(ReleaseRejection::TooLarge.into());
            }
        }
        Ok((versions, bytes))
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Changes a copy of the prefix's row, and writes nothing before the last check.
    pub(super) fn change_releases(&mut self, command: &ReleaseCommand) -> Result<Success, PlanError> {
        let ReleaseCommand { namespace, prefix, action } = command;
        let old = self.view().releases(namespace, prefix)?;
        let mut sizes = self.view().released_prefixes(namespace)?;
        let mut new = old.clone();
        let mut items = Vec::new();
        let subject = match action {
            ReleaseAction::Create(release) => {
                items = self.add_config_release(command, release, &mut new)?;
                new.named(None)?.clone()
            }
            ReleaseAction::Delete(None) => std::mem::take(&mut new).named(None)?.clone(),
            ReleaseAction::Delete(Some(name)) => {
                let deleted = old.named(Some(name))?;
                if old.in_use().any(|revision| revision == deleted.revision) {
                    return Err(ReleaseRejection::InUse(name.clone()).into());
                }
                new.kept.retain(|release| release != deleted);
                deleted.clone()
            }
            ReleaseAction::SetCohort { seen, .. } => {
                let rollout = old.rollout.as_ref().filter(|_| *seen == old.revision);
                rollout
                    .and_then(|rollout| old.get(rollout.release))
                    .ok_or(ReleaseRejection::NoRollout)?
                    .clone()
            }
            ReleaseAction::Rollout(action)
            | ReleaseAction::Recorded { action, .. }
            | ReleaseAction::WithOptions { action, .. } => {
                old.get(new.change_rollout(action)?).ok_or(ReleaseRejection::NotFound)?.clone()
            }
        };

        sizes.insert(prefix.clone(), new.bytes());
        sizes.retain(|_, bytes| *bytes > 0);
        if sizes.len() > RELEASED_PREFIXES_MAX || sizes.values().sum::<u64>() > RELEASED_BYTES_MAX {
            return Err(ReleaseRejection::NamespaceFull.into());
        }

        // The cohort is in another row, but its change takes a revision too, which voids decisions based on the old one.
        if new != old || matches!(action, ReleaseAction::SetCohort { .. }) {
            new.revision = self.take_revision();
            self.store_config_releases(command, &subject.name, &new)?;
            self.set_row(
                Table::ReleasedPrefixes,
                key::namespace(namespace),
                (!sizes.is_empty()).then_some(&sizes),
            )?;
            self.set_row(
                Table::ReleaseItems,
                key::revision_prefix(new.revision),
                (!items.is_empty()).then_some(&items),
            )?;
            for gone in old.kept.iter().filter(|release| new.get(release.revision).is_none()) {
                self.rows.delete(Table::ReleaseItems, key::revision_prefix(gone.revision));
            }
        }
        Ok(Success::Release(Box::new(subject)))
    }

    /// Writes the rows of a prefix after a command on the named release.
    fn store_config_releases(
        &mut self,
        command: &ReleaseCommand,
        release: &str,
        new: &Releases,
    ) -> Result<(), Fault> {
        let ReleaseCommand { namespace, prefix, .. } = command;
        let row = key::text_prefix(namespace, prefix);
        self.set_row(Table::Releases, row.clone(), (!new.kept.is_empty()).then_some(new))?;
        self.set_row(Table::Rollout, row, new.rollout.as_ref().map(|_| (namespace, prefix)))?;
        self.set_row(Table::ReleasedPrefixes, key::CLUSTER_HISTORY.to_vec(), Some(new.revision))?;
        self.record_rollout(command, release, new)
    }

    /// Withdraws the rollouts of a backup, because they may have been aborted since.
    pub(crate) fn withdraw_restored_rollouts(&mut self) -> Result<(), Fault> {
        for (namespace, prefix) in self.view().rollouts()? {
            let mut releases = self.view().releases(&namespace, &prefix)?;
            let reason = "the cluster was restored from a backup that was made during the rollout".to_owned();
            let abort = RolloutAction::Abort { seen: None, reason };
            if releases.change_rollout(&abort).is_ok()
                && let Some(withdrawal) = &releases.withdrawal
            {
                releases.revision = self.meta.revision;
                let command = ReleaseCommand { namespace, prefix, action: ReleaseAction::Rollout(abort) };
                self.store_config_releases(&command, &withdrawal.release, &releases)?;
            }
        }
        Ok(())
    }

    /// Adds a release of the next revision, drops the oldest ones, and returns its items.
    fn add_config_release(
        &self,
        command: &ReleaseCommand,
        new: &NewRelease,
        releases: &mut Releases,
    ) -> Result<Vec<ConfigItem>, PlanError> {
        let NewRelease { base: mut prefixes, name, message, caller, keep } = new.clone();
        prefixes.push(command.prefix.clone());
        let name = loop {
            releases.created += 1;
            let candidate = name.clone().unwrap_or_else(|| format!("v{}", releases.created));
            match releases.named(Some(&candidate)) {
                Ok(_) if name.is_some() => return Err(ReleaseRejection::Exists(candidate).into()),
                Ok(_) => {}
                Err(_) => break candidate,
            }
        };

        let (items, bytes) = self.view().copy_layers(&command.namespace, prefixes.iter())?;
        // The caller takes this revision after its last check, and stores the items under it.
        let revision = self.meta.revision.next();
        let time = self.meta.time;
        let keys = items.len() as u64;

        releases.keep = keep.or(releases.keep);
        // Whatever `keep` is, consumers need the releases in use, and a rollback needs the previous one.
        let needed: Vec<_> = releases.in_use().chain(releases.previous()).collect();
        let mut newer = releases.kept.len() as u64 + 1;
        let keep = releases.keep.unwrap_or(RELEASES_KEPT_DEFAULT);
        releases.kept.retain(|release| {
            newer -= 1;
            newer < keep || needed.contains(&release.revision)
        });
        releases.kept.push(Release {
            name,
            revision,
            time,
            prefixes,
            message,
            caller,
            keys,
            bytes,
            replaced: None,
        });
        Ok(items)
    }

    /// Writes a row, or deletes it if it exists.
    pub(crate) fn set_row(
        &mut self,
        table: Table,
        row: Vec<u8>,
        value: Option<impl Serialize>,
    ) -> Result<(), Fault> {
        match value {
            Some(value) => self.rows.put(table, row, &value),
            None if self.rows.get(table, &row)?.is_some() => self.rows.delete(table, row),
            None => {}
        }
        Ok(())
    }
}
