//! Namespaces, which are created explicitly and can be deleted when they are empty.

use holdfast_core::access::{Need, authorize};
use holdfast_core::domain::{Command, NamespaceView, Page, Rejection, ReplayKey, Success};
use holdfast_core::{NamespaceName, Revision, limits};
use serde::{Deserialize, Serialize};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::write::Propose;
use crate::service::{Caller, PageRequest, Query, Result, Revised, Service, ServiceError};

impl Service {
    /// Creates a namespace unless it exists. Returns its create revision, and whether this call created it.
    pub async fn create_namespace(
        &self,
        caller: &Caller,
        name: NamespaceName,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<(Revision, bool)>> {
        let Revised { value, revision } =
            self.write(caller, Propose::new(Command::CreateNamespace { name }, replay)).await?;
        let Success::Namespace { create_revision, created } = value else {
            return Err(ServiceError::unexpected(&value));
        };
        Ok(Revised { value: (create_revision, created), revision })
    }

    /// Deletes an empty namespace.
    pub async fn delete_namespace(
        &self,
        caller: &Caller,
        name: NamespaceName,
        replay: Option<ReplayKey>,
    ) -> Result<Revision> {
        Ok(self.write(caller, Propose::new(Command::DeleteNamespace { name }, replay)).await?.revision)
    }
}

/// Reads one namespace.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetNamespace(pub NamespaceName);

impl Query for GetNamespace {
    type Output = NamespaceView;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Namespace(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<NamespaceView> {
        Ok(state.view.namespace(&self.0)?.ok_or(Rejection::NamespaceNotFound)?)
    }
}

/// Lists namespaces by name: where the policy is enforced, those in which the caller has a right.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListNamespaces(pub PageRequest<NamespaceName>);

impl Query for ListNamespaces {
    type Output = Page<NamespaceView, NamespaceName>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Own("namespaces")
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<NamespaceView, NamespaceName>> {
        let PageRequest { prefix, after, limit } = &self.0;
        let has_prefix = |namespace: &NamespaceView| namespace.name.as_str().starts_with(prefix);
        let Some((policy, requester)) = state.restricted_reader() else {
            let mut page = state.view.namespaces(after.as_ref(), *limit)?;
            page.items.retain(has_prefix);
            return Ok(page);
        };
        // A page ends at a visible namespace, because its cursor is a name.
        let mut items = Vec::<NamespaceView>::new();
        let mut after = after.clone();
        loop {
            let page = state.view.namespaces(after.as_ref(), limits::PAGE_ROWS_MAX)?;
            for namespace in page.items.into_iter().filter(has_prefix) {
                if authorize(policy, requester, &[Need::Namespace(namespace.name.clone())]).is_err() {
                    continue;
                }
                if let Some(last) = items.last().filter(|_| *limit <= items.len()) {
                    return Ok(Page { next: Some(last.name.clone()), items });
                }
                items.push(namespace);
            }
            after = page.next;
            if after.is_none() {
                return Ok(Page { items, next: None });
            }
        }
    }
}
