//! The Lock and Election services. They run the recipe of etcd's clients, so that they exclude those.
//!
//! A candidate is the key `<name>/<lease in hex>` on its lease. The one with the lowest create revision holds the lock.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use holdfast_core::Revision;
use holdfast_core::domain::{KeySpan, contender_suffix};
use holdfast_etcd_wire::{
    CampaignRequest, CampaignResponse, Compare, DeleteRangeRequest, HeaderResponse, KeyValue, LeaderKey,
    LeaderRequest, LeaderResponse, LeaseGrantRequest, LockResponse, ProclaimRequest, PutRequest,
    RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse, UnlockRequest,
};
use holdfast_node::watch::{EtcdUpdate, EtcdWatch, EtcdWatchers};

use crate::call::Call;
use crate::error::{Code, Result, Status};
use crate::format::Reply;
use crate::watch::shortened;
use crate::{kv, lease, revision_of, signed};

/// The TTL in seconds of the lease that a candidate without one gets.
const DEFAULT_TTL: i64 = 60;

pub(crate) async fn lock(call: &Arc<Call>, request: CampaignRequest) -> Result<LockResponse> {
    let (header, leader) = acquire(call, request.name, request.lease, None).await?;
    Ok(LockResponse { header, key: leader.key })
}

pub(crate) async fn unlock(call: &Call, UnlockRequest { key }: UnlockRequest) -> Result<HeaderResponse> {
    let deleted = kv::delete_range(call, DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await?;
    Ok(HeaderResponse { header: deleted.header })
}

pub(crate) async fn campaign(call: &Arc<Call>, request: CampaignRequest) -> Result<CampaignResponse> {
    let (header, leader) = acquire(call, request.name, request.lease, Some(request.value)).await?;
    Ok(CampaignResponse { header, leader: Some(leader) })
}

pub(crate) async fn proclaim(
    call: &Call,
    ProclaimRequest { leader, value }: ProclaimRequest,
) -> Result<HeaderResponse> {
    let leader = leader.ok_or(Status::NO_LEADER_KEY)?;
    let done = if_created(call, &leader, put(&leader, value)).await?;
    if done.succeeded { Ok(HeaderResponse { header: done.header }) } else { Err(Status::NOT_ELECTION_LEADER) }
}

pub(crate) async fn resign(call: &Call, request: ProclaimRequest) -> Result<HeaderResponse> {
    Ok(HeaderResponse { header: withdraw(call, &request.leader.ok_or(Status::NO_LEADER_KEY)?).await?.header })
}

pub(crate) async fn leader(call: &Call, LeaderRequest { name }: LeaderRequest) -> Result<LeaderResponse> {
    let mut found = kv::range(call, first_candidate(&name)).await?;
    Ok(LeaderResponse { header: found.header, kv: Some(found.kvs.pop().ok_or(Status::NO_ELECTION_LEADER)?) })
}

fn candidates(name: &[u8]) -> KeySpan {
    KeySpan::prefix([name, b"/"].concat().into())
}

fn first_candidate(name: &[u8]) -> RangeRequest {
    let KeySpan { key, end } = candidates(name);
    // In ascending order of the create revision.
    RangeRequest { key, range_end: end, limit: 1, sort_order: 1, sort_target: 2, ..RangeRequest::default() }
}

fn get(range: RangeRequest) -> RequestOp {
    RequestOp { request_range: Some(range), ..RequestOp::default() }
}

fn get_own(own: &LeaderKey) -> RequestOp {
    get(RangeRequest { key: own.key.clone(), ..RangeRequest::default() })
}

fn put(own: &LeaderKey, value: Bytes) -> RequestOp {
    let put = PutRequest { key: own.key.clone(), value, lease: own.lease, ..PutRequest::default() };
    RequestOp { request_put: Some(put), ..RequestOp::default() }
}

/// The condition that a candidate's key has its create revision, which is 0 for an absent one.
fn is_created(own: &LeaderKey) -> Vec<Compare> {
    vec![Compare { target: 1, key: own.key.clone(), create_revision: own.rev, ..Compare::default() }]
}

/// Returns the key that one operation of a transaction found.
fn found(done: &TxnResponse, op: usize) -> Option<&KeyValue> {
    done.responses.get(op)?.response_range.as_ref()?.kvs.first()
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Runs a transaction. As in etcd, a missing lease has no status code of its own here.
async fn txn(call: &Call, request: TxnRequest) -> Result<TxnResponse> {
    let recode = |error| {
        if error == Status::LEASE_NOT_FOUND { Status { code: Code::Unknown, ..error } } else { error }
    };
    kv::txn(call, request).await.map_err(recode)
}

async fn if_created(call: &Call, own: &LeaderKey, op: RequestOp) -> Result<TxnResponse> {
    txn(call, TxnRequest { compare: is_created(own), success: vec![op], failure: Vec::new() }).await
}

async fn withdraw(call: &Call, own: &LeaderKey) -> Result<TxnResponse> {
    let delete = DeleteRangeRequest { key: own.key.clone(), ..DeleteRangeRequest::default() };
    if_created(call, own, RequestOp { request_delete_range: Some(delete), ..RequestOp::default() }).await
}

/// A candidate that waits. It is withdrawn if the call fails or is cancelled, but keeps its position when the node stops.
struct Waiting<'c> {
    call: &'c Arc<Call>,
    own: Option<LeaderKey>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(own) = self.own.take().filter(|_| self.call.service().check_open().is_ok()) {
            let call = Arc::clone(self.call);
            // If this fails, the key goes with its lease.
            tokio::spawn(async move { withdraw(&call, &own).await.is_ok() });
        }
    }
}

/// Becomes a candidate, and waits until no earlier one is left. Only an election has a value.
async fn acquire(
    call: &Arc<Call>,
    name: Bytes,
    mut lease: i64,
    value: Option<Bytes>,
) -> Result<(Option<ResponseHeader>, LeaderKey)> {
    if lease == 0 {
        lease = lease::grant(call, LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id;
    }
    let key = [&name, contender_suffix(lease).as_bytes()].concat().into();
    let mut own = LeaderKey { key, name: shortened(&name), rev: 0, lease };
    drop(name);
    let first = get(RangeRequest { keys_only: true, ..first_candidate(&own.name) });
    let success = vec![put(&own, value.clone().unwrap_or_default()), first.clone()];
    let joined =
        txn(call, TxnRequest { compare: is_created(&own), success, failure: vec![get_own(&own), first] })
            .await?;
    let existing = found(&joined, 0);
    own.rev = existing.map_or_else(|| revision(joined.header.as_ref()), |kv| kv.create_revision);
    if let Some(value) = value.filter(|value| existing.is_some_and(|kv| kv.value != value)) {
        proclaim(call, ProclaimRequest { leader: Some(own.clone()), value }).await?;
    }
    if found(&joined, 1).is_some_and(|first| first.create_revision == own.rev) {
        return Ok((joined.header, own));
    }
    drop(joined);
    let mut waiting = Waiting { call, own: Some(own.clone()) };
    // The newest of the earlier candidates, so that one release wakes one waiter.
    let previous = RangeRequest {
        sort_order: 2,
        max_create_revision: own.rev - 1,
        keys_only: true,
        ..first_candidate(&own.name)
    };
    let queue = TxnRequest { compare: is_created(&own), success: vec![get(previous)], failure: Vec::new() };
    loop {
        let read = txn(call, queue.clone()).await?;
        if !read.succeeded {
            return Err(Status::SESSION_EXPIRED);
        }
        let Some(previous) = found(&read, 0) else {
            waiting.own = None;
            return Ok((read.header, own));
        };
        let mut watchers =
            watch(call, KeySpan::single(previous.key.clone()), read.header.as_ref(), false).await?;
        let deleted = async {
            tokio::select! {
                // The next read shows what happened, also if the watcher has ended.
                _ = next_update(&mut watchers) => Ok(()),
                error = call.interrupted() => Err(error),
            }
        };
        call.caller.permit().release_memory();
        call.caller.permit().while_waiting(deleted).await??;
    }
}

/// Watches keys after the revision of a response.
async fn watch(
    call: &Call,
    span: KeySpan,
    after: Option<&ResponseHeader>,
    puts: bool,
) -> Result<EtcdWatchers> {
    let namespace = call.api.namespace.clone();
    let start = revision_of(revision(after) + 1);
    let watch =
        EtcdWatch { namespace, span, start, puts, deletes: true, prev_kv: false, progress_notify: false };
    let mut watchers = call.service().etcd_watchers();
    watchers.add(0, call.service().etcd_watch(&call.caller, watch).await?.value);
    Ok(watchers)
}

async fn next_update(watchers: &mut EtcdWatchers) -> EtcdUpdate {
    loop {
        match watchers.poll().await {
            Some(update) => return update,
            None => watchers.changed().await,
        }
    }
}

/// Follows the first candidate of an election.
struct Observer {
    call: Arc<Call>,
    name: Bytes,
    watchers: EtcdWatchers,
    /// The revisions at which the leader is yet to be read.
    changes: VecDeque<Revision>,
    /// The key and the last write of the leader that was reported last.
    last: Option<(Bytes, i64)>,
}

/// Reports the current leader, and each later leader or value.
pub(crate) fn observe(call: Arc<Call>, request: Bytes) -> BoxFuture<'static, Result<Reply>> {
    Box::pin(async move {
        let name = shortened(&call.format.decode::<LeaderRequest>(request)?.name);
        let header =
            kv::range(&call, RangeRequest { count_only: true, ..first_candidate(&name) }).await?.header;
        call.caller.permit().release_memory();
        let watchers = watch(&call, candidates(&name), header.as_ref(), true).await?;
        let changes = revision_of(revision(header.as_ref())).into_iter().collect();
        let observer = Observer { call: Arc::clone(&call), name, watchers, changes, last: None };
        Ok(call.stream(stream::unfold(observer, |mut observer| async move {
            Some((observer.next().await.map(|response| vec![response]), observer))
        })))
    })
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse> {
        loop {
            while let Some(at) = self.changes.pop_front() {
                let read = RangeRequest {
                    revision: signed(at.as_u64()),
                    serializable: true,
                    ..first_candidate(&self.name)
                };
                let kv = kv::range(&self.call, read).await?.kvs.pop();
                let leader = kv.as_ref().map(|kv| (kv.key.clone(), kv.mod_revision));
                if leader.is_some() && leader != self.last {
                    self.last = leader;
                    return Ok(LeaderResponse { header: self.call.header(at), kv });
                }
            }
            self.call.caller.permit().release_memory();
            match next_update(&mut self.watchers).await {
                EtcdUpdate::Events(_, _, events) => {
                    self.changes = events
                        .chunk_by(|a, b| a.revision == b.revision)
                        .map(|same| same[0].revision)
                        .collect();
                }
                EtcdUpdate::Ended(_, error) => return Err(error.into()),
                EtcdUpdate::Progress(_) => {}
            }
        }
    }
}
