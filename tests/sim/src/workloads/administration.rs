//! A tenant whose role comes and goes and who works at its quota; namespaces, cluster levels, backups and erasing.

use holdfast_api::access::{Binding, Quota, Token};
use holdfast_api::client::{ClientError, WriteOptions};
use holdfast_api::config::{ConfigVersion, EraseRequest, RollbackRequest};
use holdfast_api::operating::RaiseRevisionRequest;
use holdfast_api::query::{HistoryQuery, SnapshotQuery};
use rand::{random_bool, random_range};
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::time::sleep;

use super::{Actor, JSON, NAMESPACE, random_key, random_prefix, recent_revision, request, settle};
use crate::coverage::Goal;
use crate::expectation::Expectation::Prompt;
use crate::model::{TENANT, model};
use crate::os::secs;
use crate::settings::{pick, random_ms};

const SECRET: &str = "the-static-token-of-the-simulated-tenant";

pub(super) async fn create_tenant(Actor { client, .. }: &Actor) -> Result<(), ClientError> {
    client.put_namespace(TENANT).await?;
    client
        .put_record::<Token>(&request(
            json!({ "name": TENANT, "sha256": hex::encode(Sha256::digest(SECRET)) }),
        ))
        .await?;
    client
        .put_record::<Quota>(&request(json!({ "name": TENANT, "namespace": TENANT, "keys": 2 })))
        .await
        .map(drop)
}

/// The cluster records a lease that outlasts the shortest quiet period.
pub(super) async fn use_long_lease(Actor { client, .. }: &Actor) -> Result<(), ClientError> {
    client.session(secs(31)).start().await?.end().await
}

pub(super) async fn change_binding(actor: &Actor) {
    if random_bool(0.3) {
        let _ = actor
            .timed(Prompt, "the removal of a binding", actor.client.delete_record::<Binding>(TENANT))
            .await;
    } else {
        let binding = json!({ "name": TENANT, "role": "user", "subjects": [format!("token:{TENANT}")], "namespace": TENANT });
        let _ =
            actor.timed(Prompt, "a new binding", actor.client.put_record::<Binding>(&request(binding))).await;
        sleep(random_ms(0..5_000)).await;
    }
}

pub(super) async fn use_tenant(actor: &Actor) {
    let builder = actor.cluster.client_builder(actor.cluster.hosts()).token(SECRET).deadline(secs(10));
    let client = builder.build().expect("valid endpoints");
    let options = WriteOptions::default();
    while random_bool(0.95) {
        let key = random_key("");
        let (id, value) = actor.new_value();
        match random_range(0..3) {
            0 => drop(client.delete_config(TENANT, &key, &options).await),
            1 => drop(
                client
                    .rollback_config(
                        TENANT,
                        &key,
                        &RollbackRequest { to_revision: recent_revision() },
                        &options,
                    )
                    .await,
            ),
            _ => {
                let result = actor
                    .timed(Prompt, "a tenant's put", client.put_config(TENANT, &key, value, JSON, &options))
                    .await;
                settle(&id, result).inspect(|written| model().acknowledge(&id, written.value.mod_revision));
            }
        }
        if random_bool(0.5) {
            actor.pause().await;
        }
    }
}

pub(super) async fn administer(actor: &Actor) -> Option<()> {
    sleep(random_ms(0..5_000)).await;
    let client = &actor.client;
    match random_range(0..10) {
        0 => drop(client.raise_cluster_level(holdfast_core::domain::LEVEL.0).await),
        1 => {
            let mut backup = client.back_up(&SnapshotQuery::default()).await.ok()?.value;
            while backup.chunk().await.ok()?.is_some() {}
            Goal::BackupTaken.reach();
        }
        2 => {
            let id = client.cluster().await.ok()?.value.cluster_id?;
            let wanted = recent_revision() + random_range(0..100);
            let raised = client.raise_revision(&RaiseRevisionRequest::new(id, wanted)).await.ok()?.revision;
            check!(
                "revisions",
                Some(wanted) <= raised,
                "the revision was raised to {raised:?}, not to {wanted}"
            );
        }
        3..7 => drop(actor.timed(Prompt, "a new namespace", client.put_namespace("temporary")).await),
        _ => drop(
            actor.timed(Prompt, "the removal of a namespace", client.delete_namespace("temporary")).await,
        ),
    }
    Some(())
}

/// Changes the retention, or erases a key's past values and checks that they are gone.
pub(super) async fn shorten_history(Actor { client, .. }: &Actor) -> Option<()> {
    sleep(random_ms(0..40_000)).await;
    if random_bool(0.5) {
        let change = json!({ "versions": pick(&[1, 3, 100]), "age_ms": pick(&[1, 5_000, 60_000]), "bytes": pick(&[2_000, 1 << 30]), "etcd_compact_frees": random_bool(0.7) });
        return client
            .set_retention(random_bool(0.5).then_some(NAMESPACE), &request(change))
            .await
            .ok()
            .map(drop);
    }
    let prefix = random_prefix();
    let before = model().revision;
    let key = random_key(prefix);
    client
        .erase(
            NAMESPACE,
            &if random_bool(0.5) { EraseRequest::key(&key) } else { EraseRequest::prefix(prefix) },
        )
        .await
        .ok()?;
    for version in client.config_history(NAMESPACE, &key, &HistoryQuery::default()).await.ok()?.value.versions
    {
        let ConfigVersion::Written(written) = version else { continue };
        let revision = written.item.mod_revision;
        check!(
            "erase",
            before < revision || revision == model().keys.mod_revision(&key, before),
            "{key} still has the value of revision {revision}"
        );
    }
    Some(())
}
