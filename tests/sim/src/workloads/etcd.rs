//! The etcd API over gRPC, on the same keys as REST.

use bytes::Bytes;
use holdfast_core::SessionId;
use holdfast_etcd_wire::*;
use holdfast_tests::harness::GrpcClient;
use rand::{random_bool, random_range};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::keys::{check_versions, likely_revision};
use super::watches::Cursor;
use super::{Actor, random_key, random_prefix, recent_revision};
use crate::model::model;
use crate::os::{self, secs};
use crate::settings::random_ms;

async fn call<Q: Message, A: Message>(
    grpc: &GrpcClient,
    path: &'static str,
    request: Q,
) -> Result<A, Status> {
    let result = timeout(secs(8), grpc.call(path, request))
        .await
        .unwrap_or_else(|_| Err(Status::unavailable("timeout")));
    if let Err(status) = &result {
        check!("protocol", !status.message().contains("unexpected error"), "{path}: {status}");
    }
    result
}

fn revision(header: Option<ResponseHeader>) -> u64 {
    header.expect("a response has a header").revision as u64
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn range_end(prefix: &str) -> Bytes {
    prefix.replace('/', "0").into()
}

fn range(prefix: &'static str) -> RangeRequest {
    RangeRequest { key: prefix.into(), range_end: range_end(prefix), ..RangeRequest::default() }
}

fn check_range(prefix: &str, revision: u64, kvs: Vec<KeyValue>) {
    check_versions(
        prefix,
        revision,
        &kvs.into_iter().map(|kv| (text(&kv.key), (kv.mod_revision as u64, kv.value))).collect(),
    );
}

/// Puts a value if its key is unchanged, and reads the prefix in the same transaction. Returns the revision.
async fn swap(actor: &Actor, grpc: &GrpcClient, lease: i64) -> Option<u64> {
    let prefix = random_prefix();
    let (id, value) = actor.new_value();
    let key = random_key(prefix);
    let expected = likely_revision(&key);
    let floor = model().revision;
    let put = PutRequest { key: key.clone().into(), value: value.into(), lease, ..PutRequest::default() };
    let read = RequestOp { request_range: Some(range(prefix)), ..RequestOp::default() };
    let txn = TxnRequest {
        compare: vec![Compare {
            target: 2,
            key: key.clone().into(),
            mod_revision: expected as i64,
            ..Compare::default()
        }],
        success: vec![RequestOp { request_put: Some(put), ..RequestOp::default() }, read.clone()],
        failure: vec![read],
    };
    let refused = |status: &Status| {
        let is_rejection = matches!(
            status.code(),
            Code::InvalidArgument | Code::NotFound | Code::OutOfRange | Code::ResourceExhausted
        );
        if is_rejection || status.message() == "etcdserver: no leader" {
            model().refuse(&id, status);
        }
    };
    let TxnResponse { header, succeeded, mut responses } =
        call(grpc, "/etcdserverpb.KV/Txn", txn).await.inspect_err(refused).ok()?;
    let revision = revision(header);
    if succeeded {
        model().acknowledge(&id, revision)
    } else {
        model().refuse(&id, "the comparison failed")
    }
    let actual = model().keys.mod_revision(&key, revision - u64::from(succeeded));
    check!(
        "transaction",
        floor <= revision && succeeded == (actual == expected),
        "{id} took the wrong branch at revision {revision}"
    );
    check_range(
        prefix,
        revision,
        responses.pop().and_then(|op| op.response_range).expect("the result of the range").kvs,
    );
    Some(revision)
}

pub(super) async fn use_keys(actor: &Actor) -> Option<()> {
    let grpc = actor.cluster.grpc(actor.random_host());
    let mut written = 0;
    while random_bool(0.9) {
        let prefix = random_prefix();
        match random_range(0..40) {
            0 => {
                let compact =
                    CompactionRequest { revision: recent_revision() as i64, physical: random_bool(0.5) };
                call::<_, HeaderResponse>(&grpc, "/etcdserverpb.KV/Compact", compact).await.ok()?;
            }
            1..4 => {
                let delete =
                    DeleteRangeRequest { key: prefix.into(), range_end: range_end(prefix), prev_kv: true };
                let response: DeleteRangeResponse =
                    call(&grpc, "/etcdserverpb.KV/DeleteRange", delete).await.ok()?;
                written = revision(response.header);
                check_range(prefix, written, Vec::new());
                check_range(prefix, written - u64::from(response.deleted > 0), response.prev_kvs);
            }
            4..22 => written = swap(actor, &grpc, 0).await?,
            22..26 => {
                let at = recent_revision();
                let response: RangeResponse = call(
                    &grpc,
                    "/etcdserverpb.KV/Range",
                    RangeRequest { revision: at as i64, ..range(prefix) },
                )
                .await
                .ok()?;
                check_range(prefix, at, response.kvs);
            }
            _ => {
                // A node never falls behind a write that it has acknowledged.
                let serializable = random_bool(0.3);
                let floor = if serializable { written } else { model().revision };
                let response: RangeResponse =
                    call(&grpc, "/etcdserverpb.KV/Range", RangeRequest { serializable, ..range(prefix) })
                        .await
                        .ok()?;
                let revision = revision(response.header);
                check!("read", floor <= revision, "a range has revision {revision} after {floor}");
                check_range(prefix, revision, response.kvs);
            }
        }
        if random_bool(0.7) {
            actor.pause().await;
        }
    }
    Some(())
}

/// Acquires a lock until its lease ends. The holder is the one with the oldest key.
async fn lock(grpc: &GrpcClient, lease: i64) -> Option<()> {
    let request = CampaignRequest { name: "etcd-lock".into(), lease, value: Bytes::new() };
    let floor = model().revision;
    let key = text(&call::<_, LockResponse>(grpc, "/v3lockpb.Lock/Lock", request).await.ok()?.key);
    let model = model();
    let holder = |at| {
        model
            .keys
            .list("etcd-lock/", at)
            .into_iter()
            .min_by_key(|(_, (created, _))| *created)
            .map(|(key, _)| key)
    };
    check!(
        "exclusion",
        (floor..=model.revision).rev().any(|at| holder(at).as_ref() == Some(&key)),
        "{key} never held its lock"
    );
    Some(())
}

pub(super) async fn use_lease(actor: &Actor) -> Option<()> {
    let grpc = actor.cluster.grpc(actor.random_host());
    let mut sent = os::now();
    let grant = LeaseGrantRequest { ttl: random_range(2..5), id: 0 };
    let LeaseResponse { id, ttl, .. } = call(&grpc, "/etcdserverpb.Lease/LeaseGrant", grant).await.ok()?;
    let session = SessionId::lease(id);
    actor.promise(session.as_str(), sent, secs(ttl as u64));
    if random_bool(0.5) {
        swap(actor, &grpc, id).await;
    } else {
        lock(&grpc, id).await;
    }
    while random_bool(0.7) {
        sleep(random_ms(0..2_500)).await;
        sent = os::now();
        let renew = async {
            grpc.stream("/etcdserverpb.Lease/LeaseKeepAlive", LeaseId { id }).await.ok()?.next().await.ok()
        };
        let LeaseResponse { ttl, .. } = timeout(secs(8), renew).await.ok()??;
        actor.promise(session.as_str(), sent, (ttl > 0).then(|| secs(ttl as u64))?);
    }
    call::<_, HeaderResponse>(&grpc, "/etcdserverpb.Lease/LeaseRevoke", LeaseId { id }).await.ok().map(drop)
}

pub(super) async fn watch(actor: &Actor) -> Option<()> {
    let grpc = actor.cluster.grpc(actor.random_host());
    let mut cursor = Cursor::random();
    let key = cursor.prefix.into();
    let start_revision = cursor.revision as i64 + 1;
    let create = WatchCreateRequest {
        key,
        range_end: range_end(cursor.prefix),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
    let mut stream = timeout(secs(3), grpc.stream("/etcdserverpb.Watch/Watch", create)).await.ok()?.ok()?;
    loop {
        if random_bool(0.2) {
            stream.send(WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() });
        }
        let WatchResponse { header, created, canceled, events, .. } =
            timeout(secs(10), stream.next()).await.ok()?.ok()?;
        if canceled {
            return Some(());
        }
        let change = |Event { kind, kv, .. }| {
            kv.map(|kv| ((kv.mod_revision as u64, text(&kv.key)), (kind == 0).then_some(kv.value)))
        };
        let changes = Vec::from_iter(events.into_iter().filter_map(change));
        check!(
            "watch",
            changes.is_sorted_by_key(|((revision, _), _)| revision),
            "events are out of order: {changes:?}"
        );
        if !created {
            cursor.advance(
                changes.last().map_or(revision(header), |((revision, _), _)| *revision),
                &changes.into_iter().collect(),
            );
        }
    }
}
