//! The KV service. Each call is one transaction of the core.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::domain::{
    Comparison, ConfigItem, EtcdCompare, EtcdOp, EtcdPut, EtcdRange, EtcdResult, EtcdTarget, EtcdTxn,
    KeySpan, RangeResult, SortTarget,
};
use holdfast_core::{ConfigKey, Revision, SessionId};
use holdfast_etcd_wire::{
    CompactionRequest, Compare, DeleteRangeRequest, DeleteRangeResponse, HeaderResponse, KeyValue,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse,
};
use holdfast_node::service::{ReadMode, Revised};
use holdfast_runtime::seeded_bugs::{self, SeededBug};

use crate::call::Call;
use crate::error::{Code, Result, Status};

use crate::{revision_of, signed};

/// The most items of a result that are converted on an async worker.
const INLINE_ITEMS_MAX: usize = 10_000;

pub(crate) async fn range(call: &Call, request: RangeRequest) -> Result<RangeResponse> {
    let (header, op) =
        single(call, RequestOp { request_range: Some(request), ..RequestOp::default() }).await?;
    Ok(RangeResponse { header, ..op.response_range.unwrap_or_default() })
}

pub(crate) async fn put(call: &Call, request: PutRequest) -> Result<PutResponse> {
    let (header, op) = single(call, RequestOp { request_put: Some(request), ..RequestOp::default() }).await?;
    Ok(PutResponse { header, ..op.response_put.unwrap_or_default() })
}

pub(crate) async fn delete_range(call: &Call, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
    let (header, op) =
        single(call, RequestOp { request_delete_range: Some(request), ..RequestOp::default() }).await?;
    Ok(DeleteRangeResponse { header, ..op.response_delete_range.unwrap_or_default() })
}

async fn single(call: &Call, op: RequestOp) -> Result<(Option<ResponseHeader>, ResponseOp)> {
    let mut response = txn(call, TxnRequest { success: vec![op], ..TxnRequest::default() }).await?;
    Ok((response.header, response.responses.pop().unwrap_or_default()))
}

pub(crate) async fn txn(call: &Call, request: TxnRequest) -> Result<TxnResponse> {
    let mode = read_mode(&request);
    let is_large = call.api.write_bytes_max < prost::Message::encoded_len(&request);
    let txn = parse_txn(request, call.api.txn_ops_max)?;
    written_keys(&txn.success)?;
    written_keys(&txn.failure)?;
    let is_read_only = txn.is_read_only();
    if is_large && !is_read_only {
        return Err(Status::TOO_LARGE);
    }
    let result = call.service().etcd_txn(&call.caller, &call.api.namespace, txn, mode).await;
    let Revised { value, revision } =
        result.map_err(if is_read_only { Status::of_read } else { Status::from })?;
    let op = if items(&value) <= INLINE_ITEMS_MAX {
        response(value)
    } else {
        tokio::task::spawn_blocking(|| response(value)).await.map_err(|_| Status::TIMED_OUT)?
    };
    Ok(TxnResponse { header: call.header(revision), ..op.response_txn.unwrap_or_default() })
}

fn items(result: &EtcdResult) -> usize {
    match result {
        EtcdResult::Range(_, RangeResult { items, .. }) | EtcdResult::Delete(_, _, items) => items.len(),
        EtcdResult::Put(..) => 1,
        EtcdResult::Txn(_, results) => results.iter().map(items).sum(),
    }
}

/// A transaction is serializable if it consists of ranges that all are.
fn read_mode(request: &TxnRequest) -> ReadMode {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    let is_serializable = |op: &RequestOp| op.request_range.as_ref().is_some_and(|range| range.serializable);
    if ops.peek().is_some() && ops.all(is_serializable) { ReadMode::Stale } else { ReadMode::Linearizable }
}

pub(crate) async fn compact(call: &Call, request: CompactionRequest) -> Result<HeaderResponse> {
    let floor = u64::try_from(request.revision).map(Revision::new).map_err(|_| Status::COMPACTED)?;
    let revision = call
        .service()
        .etcd_compact(&call.caller, call.api.namespace.clone(), floor, request.physical)
        .await?;
    Ok(HeaderResponse { header: call.header(revision) })
}

fn parse_span(key: Bytes, end: Bytes) -> Result<KeySpan> {
    if key.is_empty() { Err(Status::EMPTY_KEY) } else { Ok(KeySpan { key, end }) }
}

/// The longest list of a transaction may have `ops_max` items, and a nested one gets what is left.
fn parse_txn(TxnRequest { compare, success, failure }: TxnRequest, ops_max: usize) -> Result<EtcdTxn> {
    let left = ops_max
        .checked_sub(compare.len().max(success.len()).max(failure.len()))
        .ok_or(Status::TOO_MANY_OPS)?;
    let ops = |ops: Vec<RequestOp>| ops.into_iter().map(|op| parse_op(op, left)).collect::<Result<_>>();
    let compare = compare.into_iter().map(parse_compare).collect::<Result<_>>()?;
    Ok(EtcdTxn { compare, success: ops(success)?, failure: ops(failure)? })
}

fn parse_compare(compare: Compare) -> Result<EtcdCompare> {
    let invalid = || Status::new(Code::InvalidArgument, "a compare has an unknown result or target");
    let comparison = match compare.result {
        0 => Comparison::Equal,
        1 => Comparison::Greater,
        2 => Comparison::Less,
        3 => Comparison::NotEqual,
        _ => return Err(invalid()),
    };
    let target = match compare.target {
        0 => EtcdTarget::Version(compare.version),
        1 => EtcdTarget::Create(compare.create_revision),
        2 => EtcdTarget::Mod(compare.mod_revision),
        3 => EtcdTarget::Value(compare.value),
        4 => EtcdTarget::Lease(compare.lease),
        _ => return Err(invalid()),
    };
    Ok(EtcdCompare { span: parse_span(compare.key, compare.range_end)?, comparison, target })
}

fn parse_op(op: RequestOp, ops_max: usize) -> Result<EtcdOp> {
    match op {
        RequestOp { request_txn: Some(txn), .. } => parse_txn(txn, ops_max).map(EtcdOp::Txn),
        RequestOp { request_delete_range: Some(DeleteRangeRequest { key, range_end, prev_kv }), .. } => {
            Ok(EtcdOp::Delete { span: parse_span(key, range_end)?, prev_kv })
        }
        RequestOp { request_put: Some(put), .. } => parse_put(put).map(EtcdOp::Put),
        RequestOp { request_range: Some(range), .. } => parse_range(range).map(EtcdOp::Range),
        RequestOp { .. } => Err(Status::KEY_NOT_FOUND),
    }
}

fn parse_put(
    PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }: PutRequest,
) -> Result<EtcdPut> {
    if key.is_empty() {
        return Err(Status::EMPTY_KEY);
    }
    if ignore_value && !value.is_empty() {
        return Err(Status::VALUE_PROVIDED);
    }
    if ignore_lease && lease != 0 {
        return Err(Status::LEASE_PROVIDED);
    }
    let key = ConfigKey::from_bytes(&key).map_err(|_| Status::TOO_LARGE)?;
    Ok(EtcdPut {
        key,
        value: (!ignore_value).then_some(value),
        lease: (!ignore_lease).then_some(lease),
        prev_kv,
    })
}

pub(crate) fn parse_range(range: RangeRequest) -> Result<EtcdRange> {
    let span = parse_span(range.key, range.range_end)?;
    let targets =
        [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];
    let sort_by = usize::try_from(range.sort_target).ok().and_then(|target| targets.get(target));
    Ok(EtcdRange {
        span,
        at: revision_of(range.revision).filter(|_| !seeded_bugs::active(SeededBug::EtcdRangeIgnoresRevision)),
        limit: u64::try_from(range.limit).unwrap_or(0),
        sort_by: *sort_by.filter(|_| (0..=2).contains(&range.sort_order)).ok_or(Status::INVALID_SORT)?,
        descending: range.sort_order == 2,
        keys_only: range.keys_only,
        count_only: range.count_only,
        mod_revisions: [range.min_mod_revision, range.max_mod_revision],
        create_revisions: [range.min_create_revision, range.max_create_revision],
    })
}

/// The keys that operations may put, and the spans that they may delete.
type WrittenKeys<'t> = (BTreeSet<&'t [u8]>, Vec<&'t KeySpan>);

/// Returns the keys that a list may write, unless some path through it puts a key twice, or puts and deletes it.
fn written_keys(ops: &[EtcdOp]) -> Result<WrittenKeys<'_>> {
    let deletes_any = |spans: &[&KeySpan], keys: &BTreeSet<&[u8]>| {
        !keys.is_empty()
            && spans
                .iter()
                .any(|span| keys.range::<&[u8], _>(&*span.key..).next().is_some_and(|key| span.contains(key)))
    };
    let (mut puts, mut deletes) = WrittenKeys::default();
    for op in ops {
        let (more_puts, more_deletes) = match op {
            EtcdOp::Range(_) => continue,
            EtcdOp::Put(put) => (BTreeSet::from([put.key.as_bytes()]), Vec::new()),
            EtcdOp::Delete { span, prev_kv: _ } => (BTreeSet::new(), vec![span]),
            EtcdOp::Txn(nested) => {
                let success = written_keys(&nested.success)?;
                let failure = written_keys(&nested.failure)?;
                (&success.0 | &failure.0, [success.1, failure.1].concat())
            }
        };
        if !puts.is_disjoint(&more_puts)
            || deletes_any(&deletes, &more_puts)
            || deletes_any(&more_deletes, &puts)
        {
            return Err(Status::DUPLICATE_KEY);
        }
        puts.extend(more_puts);
        deletes.extend(more_deletes);
    }
    Ok((puts, deletes))
}

pub(crate) fn key_value(item: &ConfigItem) -> KeyValue {
    KeyValue {
        key: Bytes::copy_from_slice(item.key.as_bytes()),
        create_revision: signed(item.create_revision.as_u64()),
        mod_revision: signed(item.mod_revision.as_u64()),
        version: signed(item.version),
        value: item.value.clone(),
        lease: item.session.as_ref().and_then(SessionId::as_lease).unwrap_or(0),
    }
}

fn response(result: EtcdResult) -> ResponseOp {
    let header = |revision: Revision| {
        Some(ResponseHeader { revision: signed(revision.as_u64()), ..ResponseHeader::default() })
    };
    let key_values = |items: Vec<ConfigItem>| items.into_iter().map(|item| key_value(&item)).collect();
    let mut op = ResponseOp::default();
    match result {
        EtcdResult::Range(revision, found) => {
            let kvs = key_values(found.items);
            let count = signed(found.count);
            op.response_range =
                Some(RangeResponse { header: header(revision), kvs, more: found.more, count });
        }
        EtcdResult::Put(revision, replaced) => {
            op.response_put =
                Some(PutResponse { header: header(revision), prev_kv: replaced.as_ref().map(key_value) });
        }
        EtcdResult::Delete(revision, deleted, items) => {
            let deleted = signed(deleted);
            let prev_kvs = key_values(items);
            op.response_delete_range =
                Some(DeleteRangeResponse { header: header(revision), deleted, prev_kvs });
        }
        EtcdResult::Txn(succeeded, results) => {
            let responses = results.into_iter().map(response).collect();
            op.response_txn = Some(TxnResponse { header: header(Revision::ZERO), succeeded, responses });
        }
    }
    op
}
