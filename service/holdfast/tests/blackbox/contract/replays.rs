//! L8: a retried request returns the original response.

use anyhow::{Context, Result};
use holdfast_tests::harness::Cluster;

use crate::contract::api::{ContractApi, JsonResponse};
use crate::contract::runner::{RuleFailure, RuleResult, caught, check_rule, violation};

const TTL_MS: u64 = 60_000;

#[tokio::test]
async fn l8_a_replay_gets_the_original_response() -> Result<()> {
    check_rule(l8).await
}

#[tokio::test]
async fn l8_a_replay_that_is_evaluated_again_is_caught() -> Result<()> {
    caught("replay-reevaluated", l8).await
}

async fn l8(cluster: &mut Cluster) -> RuleResult {
    let apis = ContractApi::of_all(cluster)?;
    claims_replay(&apis).await?;
    keyed_writes_replay(&apis).await?;
    // Stored responses are replicated state, so a new leader returns them too.
    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).restart()?;
    cluster.wait_serving().await?;
    keyed_put_replays_again(&apis).await
}

async fn claims_replay(apis: &[ContractApi]) -> RuleResult {
    apis[0].open_session("owner", TTL_MS).await?;
    let first = apis[0].try_lock("l", "c", "owner").await?.expect(201)?;
    for api in apis {
        let again = api.try_lock("l", "c", "owner").await?;
        if again.status != 200 || again.token()? != first.token()? {
            return Err(violation(format!("a claim that returned {first:?} replays as {again:?}")));
        }
    }
    apis[1].release("l", "c").await?;
    for api in apis {
        api.release("l", "c").await?;
        let again = api.try_lock("l", "c", "owner").await?;
        if again.status != 410 || again.code() != "claim-ended" || again.text("reason") != "released" {
            return Err(violation(format!("a released claim replays as {again:?}")));
        }
    }
    Ok(())
}

const KEYED_PUT: [(&str, &str); 2] = [("idempotency-key", "put-1"), ("if-none-match", "*")];

async fn keyed_writes_replay(apis: &[ContractApi]) -> RuleResult {
    let first = apis[0].put_config("k", "one", &KEYED_PUT).await?.expect(201)?;
    let [put, rejected] = [("idempotency-key", "put-2"), ("idempotency-key", "put-3")];
    let second = apis[0].put_config("k", "two", &[put]).await?.expect(200)?;
    let rejection =
        apis[0].put_config("k", "three", &[rejected, ("if-none-match", "*")]).await?.expect(412)?;
    for api in apis {
        same_response(&first, &api.put_config("k", "one", &KEYED_PUT).await?)?;
        same_response(&second, &api.put_config("k", "two", &[put]).await?)?;
    }
    let other = apis[1].put_config("k", "another value", &KEYED_PUT).await?;
    if other.status != 422 {
        return Err(violation(format!("another request under a used key returned {other:?}")));
    }
    let delete = [("idempotency-key", "delete-1"), ("if-match", &*format!("\"{}\"", etag(&second)?))];
    let deleted = apis[2].delete_config("k", &delete).await?.expect(204)?;
    for api in apis {
        same_response(&deleted, &api.delete_config("k", &delete).await?)?;
        // The key is absent by now, so evaluating the rejected write again would apply it.
        same_response(&rejection, &api.put_config("k", "three", &[rejected, ("if-none-match", "*")]).await?)?;
        api.config("k").await?.expect(404)?;
    }
    Ok(())
}

async fn keyed_put_replays_again(apis: &[ContractApi]) -> RuleResult {
    for api in apis {
        let again = api.put_config("k", "one", &KEYED_PUT).await?;
        if again.status != 201 {
            return Err(violation(format!("after a change of leader the write replays as {again:?}")));
        }
        api.config("k").await?.expect(404)?;
    }
    Ok(())
}

fn same_response(first: &JsonResponse, again: &JsonResponse) -> Result<(), RuleFailure> {
    let summary = |reply: &JsonResponse| (reply.status, reply.etag, reply.code().to_owned());
    if summary(first) != summary(again) {
        return Err(violation(format!("{first:?} replays as {again:?}")));
    }
    Ok(())
}

fn etag(reply: &JsonResponse) -> Result<u64> {
    reply.etag.with_context(|| format!("no ETag in {reply:?}"))
}
