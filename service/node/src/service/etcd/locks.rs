//! The list of the locks that etcd clients hold.

use holdfast_core::access::Resource;
use holdfast_core::domain::{EtcdLock, Page};
use holdfast_core::{ConfigKey, NamespaceName};
use serde::{Deserialize, Serialize};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::{PageRequest, Query, Result};

/// Lists the locks and elections of etcd clients, by name. They are keys, so it needs the right to read those.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListEtcdLocks {
    pub namespace: NamespaceName,
    pub page: PageRequest<ConfigKey>,
    /// The number of waiters to show with each lock.
    pub queue_max: usize,
}

impl Query for ListEtcdLocks {
    type Output = Page<EtcdLock, ConfigKey>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Keys, &self.page.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Self::Output> {
        let Self { namespace, page: PageRequest { prefix, after, limit }, queue_max } = self;
        state.check_namespace(namespace)?;
        Ok(state.view.etcd_locks(namespace, prefix, after.as_ref(), *limit, *queue_max)??)
    }
}
