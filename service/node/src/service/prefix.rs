//! Whole prefixes of config keys: atomic writes of many keys, and reads of a prefix's history.

use holdfast_core::access::Resource;
use holdfast_core::domain::{
    BatchOutcome, Command, KeyDiff, Page, PrefixRevision, RollbackPrefix, Success, WriteBatch,
};
use holdfast_core::{ConfigKey, NamespaceName, Revision};
use serde::{Deserialize, Serialize};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::secrets::{ValueVisitor, visit_diffs};
use crate::service::{Caller, PageRequest, Query, Result, Revised, Service, ServiceError, WriteOptions};

impl Service {
    /// Puts and deletes many keys in one revision.
    pub async fn write_batch(
        &self,
        caller: &Caller,
        batch: WriteBatch,
        options: WriteOptions,
    ) -> Result<Revised<BatchOutcome>> {
        batch.check_size()?;
        batch_outcome(self.write(caller, options.propose(Command::WriteBatch(batch))).await?)
    }

    /// Returns the keys under a prefix to their state at an earlier revision, in one new revision.
    pub async fn rollback_prefix(
        &self,
        caller: &Caller,
        rollback: RollbackPrefix,
        options: WriteOptions,
    ) -> Result<Revised<BatchOutcome>> {
        batch_outcome(self.write(caller, options.propose(Command::RollbackPrefix(rollback))).await?)
    }
}

fn batch_outcome(Revised { value, revision }: Revised<Success>) -> Result<Revised<BatchOutcome>> {
    let Success::Batch(value) = value else { return Err(ServiceError::unexpected(&value)) };
    Ok(Revised { value, revision })
}

/// Lists the revisions that changed keys under a prefix, the newest first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetPrefixHistory {
    pub namespace: NamespaceName,
    /// The key prefix.
    pub prefix: String,
    /// The revision before which the page begins.
    pub before: Option<Revision>,
    /// The maximum number of revisions.
    pub limit: usize,
}

impl Query for GetPrefixHistory {
    type Output = Page<PrefixRevision, Revision>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Keys, &self.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<PrefixRevision, Revision>> {
        let Self { namespace, prefix, before, limit } = self;
        state.check_namespace(namespace)?;
        let mut page = state.view.prefix_history(namespace, prefix, *before, *limit)?;
        let idle_ms = state.idle_ms()?;
        state.view.add_older_history(namespace, prefix, *before, *limit, &mut page)?;
        page.items.iter_mut().for_each(|item| item.age_ms += idle_ms);
        Ok(page)
    }
}

/// Lists the keys under a prefix that differ between two revisions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DiffPrefix {
    pub namespace: NamespaceName,
    pub page: PageRequest<ConfigKey>,
    /// The first revision. It may be the later one.
    pub from: Revision,
    /// The second revision, by default the current one.
    pub to: Option<Revision>,
}

impl Query for DiffPrefix {
    type Output = Page<KeyDiff, ConfigKey>;
    const HAS_VALUES: bool = true;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Keys, &self.page.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<KeyDiff, ConfigKey>> {
        let Self { namespace, page: PageRequest { prefix, after, limit }, from, to } = self;
        state.check_namespace(namespace)?;
        let meta = state.view.meta()?;
        let revisions = [*from, to.unwrap_or(meta.revision)];
        for at in revisions {
            state.view.check_complete_under(namespace, prefix, at)??;
        }
        Ok(state.view.config_diff(namespace, prefix, revisions, after.as_ref(), *limit)?)
    }

    fn visit_values(&self, result: &mut Self::Output, visit: &mut ValueVisitor<'_>) {
        visit_diffs(&mut result.items, visit);
    }
}
