//! Calls to the cluster at `spec.standby.endpoints`, with the settings that the standbys have.

use holdfast_api::client::{Client, TlsOptions};
use holdfast_api::cluster::ClusterHealth;
use holdfast_api::text;
use holdfast_crds::cluster::StandbySpec;

use crate::members::{STATUS_TIMEOUT, referenced_text};

/// Returns a client of it. `namespace` has the Secrets.
pub(crate) async fn client(
    kube: &kube::Client,
    namespace: &str,
    standby: &StandbySpec,
) -> anyhow::Result<Client> {
    let mut client = Client::builder(&standby.endpoints);
    if let Some(reference) = &standby.token_secret_ref {
        let file = referenced_text(kube, namespace, reference).await?.unwrap_or_default();
        client = client.token(&text::first_entry(file.as_bytes())?.unwrap_or_default());
    }
    let mut tls = None;
    if let Some(reference) = &standby.ca_secret_ref {
        let pem = referenced_text(kube, namespace, reference).await?.unwrap_or_default();
        tls = Some(TlsOptions::default().ca_pem(pem.as_bytes())?);
    }
    if let Some(name) = &standby.tls_name {
        tls = Some(tls.unwrap_or_default().server_name(name)?);
    }
    Ok(tls.into_iter().fold(client, holdfast_api::client::ClientBuilder::tls).build()?)
}

/// Returns what one of its nodes reports, or the reason why none does.
pub(crate) async fn health(
    kube: &kube::Client,
    namespace: &str,
    standby: &StandbySpec,
) -> anyhow::Result<ClusterHealth> {
    let client = client(kube, namespace, standby).await?.with_deadline(STATUS_TIMEOUT);
    Ok(Box::pin(client.cluster_health()).await?.value)
}
