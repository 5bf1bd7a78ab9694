//! A real node, used through [`Service`] alone.

use std::sync::Arc;

use bytes::Bytes;
use clap::{Args as _, FromArgMatches as _};
use holdfast_auth::Authenticated;
use holdfast_config::{NodeConfig, ServeArgs};
use holdfast_core::domain::{
    Acquire, ClaimOwner, ClaimRef, Guard, IfHeld, LockMode, LockRef, Precondition, PutConfig, Rejection,
    ReplayKey,
};
use holdfast_core::{ClaimId, ConfigKey, FencingToken, LockName, NamespaceName};
use tokio_util::sync::CancellationToken;

use super::{
    Acquired, Acquisition, Caller, GetConfig, Priority, ReadMode, Service, ServiceError, Tokens, WriteOptions,
};
use crate::{MemberListeners, Node};

async fn caller(service: &Service) -> Caller {
    Caller::new(
        Authenticated::anonymous(),
        Arc::new(service.admission().admit(Priority::Normal, 0).await.unwrap()),
    )
}

fn claim(id: &str) -> ClaimRef {
    let lock =
        LockRef { namespace: NamespaceName::default_namespace(), lock: LockName::new("nightly").unwrap() };
    ClaimRef { lock, claim: ClaimId::new(id).unwrap() }
}

async fn acquire(service: &Service, id: &str, if_held: IfHeld) -> Result<FencingToken, ServiceError> {
    let owner = ClaimOwner::OwnSession { ttl_ms: 60_000 };
    let acquire =
        Acquire { claim: claim(id), owner, mode: LockMode::Exclusive, if_held, label: String::new() };
    match service.acquire(&caller(service).await, Acquisition::Claim(acquire)).await?.value {
        Acquired::Held { tokens: Tokens::One(token), .. } => Ok(token),
        other @ (Acquired::Held { .. } | Acquired::Queued { .. }) => panic!("{other:?}"),
    }
}

async fn put(service: &Service, value: &'static str, token: FencingToken) -> Result<u64, ServiceError> {
    let put = PutConfig {
        namespace: NamespaceName::default_namespace(),
        key: ConfigKey::new("report").unwrap(),
        value: Bytes::from(value),
        content_type: "text/plain".to_owned(),
        session: None,
        managed_by: String::new(),
        precondition: Precondition::None,
        guard: Some(Guard { lock: claim("any").lock.lock, token }),
    };
    Ok(service.put_config(&caller(service).await, put, WriteOptions::default()).await?.value.version)
}

async fn start(dir: &tempfile::TempDir) -> Node {
    let flags = ["serve", "--name", "only", "--data-dir", dir.path().to_str().unwrap()];
    let matches = ServeArgs::augment_args(clap::Command::new("serve")).get_matches_from(flags);
    let mut config = NodeConfig::resolve(ServeArgs::from_arg_matches(&matches).unwrap()).unwrap();
    config.peer_addr.set_port(0);
    config.gossip_addr.set_port(0);
    let listeners = MemberListeners::bind(&config).unwrap();
    Node::start(config, Some(listeners), CancellationToken::new()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_acquired_and_guards_a_write_without_a_front_end() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let service = node.service();
    let admin = caller(node.service()).await;
    assert_eq!(acquire(service, "early", IfHeld::Refuse).await, Err(ServiceError::NotBootstrapped));
    service.cluster_admin(&admin).await.unwrap().bootstrap(service.node_id(), None).await.unwrap();

    let first = acquire(service, "first", IfHeld::Refuse).await.unwrap();
    assert_eq!(put(service, "by the first", first).await, Ok(1));
    let wait = |wait_ms| IfHeld::Queue { wait_ms, keep_waiting: false };
    assert_eq!(acquire(service, "impatient", wait(10)).await, Err(ServiceError::WaitTimeout));
    let (second, released) =
        tokio::join!(acquire(service, "second", wait(60_000)), service.release(&admin, claim("first")));
    released.unwrap();
    let second = second.unwrap();
    assert!(first < second);
    assert_eq!(
        put(service, "too late", first).await,
        Err(Rejection::StaleToken { held: Some(second) }.into())
    );
    assert_eq!(put(service, "by the second", second).await, Ok(2));

    let namespace = NamespaceName::default_namespace();
    let key = ConfigKey::new("report").unwrap();
    let read =
        service.read(&admin, ReadMode::Linearizable, GetConfig { namespace, key, at: None }).await.unwrap();
    assert_eq!(read.value.value, "by the second");
    assert_eq!(service.waits.count(), 0);
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_that_races_with_a_schema_is_stored_unvalidated() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir).await;
    let service = node.service();
    let admin = caller(node.service()).await;
    service.cluster_admin(&admin).await.unwrap().bootstrap(service.node_id(), None).await.unwrap();
    let namespace = NamespaceName::default_namespace;
    let put = async |key: String, value: &'static str, replay| {
        let put = PutConfig {
            namespace: namespace(),
            key: ConfigKey::new(key).unwrap(),
            value: value.into(),
            content_type: "text/plain".to_owned(),
            session: None,
            managed_by: String::new(),
            precondition: Precondition::None,
            guard: None,
        };
        let options = WriteOptions { replay, ..WriteOptions::default() };
        Ok(service.put_config(&caller(service).await, put, options).await?.value.mod_revision)
    };
    let keyed = |scope| Some(ReplayKey { scope: [scope; 32], fingerprint: [0; 32] });
    for round in 0..5 {
        let first = put(format!("{round}/retried"), "text", keyed(round)).await.unwrap();
        let writers = futures_util::future::join_all((0..8).map(async |writer| {
            let mut last = first;
            loop {
                match put(format!("{round}/{writer}"), "text", None).await {
                    Ok(revision) => last = revision,
                    Err(ServiceError::SchemaViolation(_)) => return last,
                    Err(error) => panic!("{error:?}"),
                }
            }
        }));
        let schema = Bytes::from(r#"{"type": "integer"}"#);
        let (last, bound) =
            tokio::join!(writers, service.put_schema(&admin, namespace(), format!("{round}/"), schema, None));
        let bound = bound.unwrap().value;
        assert!(last.iter().all(|revision| *revision < bound.revision));
        let stored = 1 + last.iter().filter(|revision| first < **revision).count();
        assert_eq!((bound.violations.len(), bound.is_complete), (stored, true));
        assert_eq!(put(format!("{round}/retried"), "text", keyed(round)).await, Ok(first));
        assert!(put(format!("{round}/port"), "8080", None).await.is_ok());
    }
    node.stop().await.unwrap();
}
