//! Namespaces, which are created explicitly and can be deleted when they are empty.

use holdfast_core::domain::{Command, NamespaceView, Page, Rejection, ReplayKey, Success};
use holdfast_core::{NamespaceName, Revision};
use serde::{Deserialize, Serialize};

use crate::auth::Resource;
use crate::service::read::StateAt;
use crate::service::write::Propose;
use crate::service::{Caller, PageRequest, Query, Result, Revised, Service, ServiceError};

impl Service {
    /// Creates a namespace unless it exists. Returns its create revision, and whether this call created it.
    ///
    /// # Errors
    /// See [`ServiceError`].
    pub async fn create_namespace(
        &self,
        caller: &Caller,
        name: NamespaceName,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<(Revision, bool)>> {
        let resources = [Resource::Namespace(Some(name.clone()))];
        let Revised { value, revision } =
            self.write(caller, &resources, Propose::new(Command::CreateNamespace { name }, replay)).await?;
        let Success::Namespace { create_revision, created } = value else {
            return Err(ServiceError::unexpected(&value));
        };
        Ok(Revised { value: (create_revision, created), revision })
    }

    /// Deletes an empty namespace.
    ///
    /// # Errors
    /// See [`ServiceError`].
    pub async fn delete_namespace(
        &self,
        caller: &Caller,
        name: NamespaceName,
        replay: Option<ReplayKey>,
    ) -> Result<Revision> {
        let resources = [Resource::Namespace(Some(name.clone()))];
        Ok(self
            .write(caller, &resources, Propose::new(Command::DeleteNamespace { name }, replay))
            .await?
            .revision)
    }
}

/// Reads one namespace.
#[derive(Debug, Serialize, Deserialize)]
pub struct GetNamespace(pub NamespaceName);

impl Query for GetNamespace {
    type Output = NamespaceView;

    fn resource(&self) -> Resource {
        Resource::Namespace(Some(self.0.clone()))
    }

    fn run(&self, state: &StateAt<'_>) -> Result<NamespaceView> {
        Ok(state.view.namespace(&self.0)?.ok_or(Rejection::NamespaceNotFound)?)
    }
}

/// Lists namespaces by name.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListNamespaces(pub PageRequest<NamespaceName>);

impl Query for ListNamespaces {
    type Output = Page<NamespaceView, NamespaceName>;
    const IS_SCAN: bool = true;

    fn resource(&self) -> Resource {
        Resource::Namespace(None)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<NamespaceView, NamespaceName>> {
        let mut page = state.view.namespaces(self.0.after.as_ref(), self.0.limit)?;
        page.items.retain(|namespace| namespace.name.as_str().starts_with(&self.0.prefix));
        Ok(page)
    }
}
