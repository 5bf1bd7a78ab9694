//! Session ids that belong to one account.

use anyhow::{Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{AccessMode, Cluster};

#[tokio::test]
async fn no_tenant_can_take_a_private_id_of_another() -> Result<()> {
    const ID: &str = "own:token:shop:worker-1";
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let shop = cluster.client(&cluster.token_with_role("shop", "user", Some("default")).await?)?;
    let rival = cluster.client(&cluster.token_with_role("rival", "user", Some("default")).await?)?;
    let request = SessionRequest::default();

    let created = rival.put_session(ID, &request).await.map(drop);
    let ended = rival.delete_session(ID).await.map(drop);
    for result in [created, ended] {
        ensure!(result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::Forbidden)), "{result:?}");
    }
    shop.put_session(ID, &request).await?;
    shop.delete_session(ID).await?;
    Ok(())
}
