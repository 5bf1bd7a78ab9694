//! Transactions: evaluate conditions, then run one of two lists of operations atomically.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::config::{
    CompareOp, RevisionTarget, TxnAnswer, TxnCompare, TxnDeleted, TxnKey, TxnOp, TxnPut, TxnRead, TxnRequest,
    TxnResult,
};
use holdfast_api::{ErrorCode, Problem};
use holdfast_core::domain::{self, BatchValue, Compare, Comparison, KeyTest, Txn};
use holdfast_core::{
    ClaimId, ConfigKey, FencingToken, InvalidName, LockName, NamespaceName, Revision, SessionId, limits,
};
use holdfast_node::service::Revised;
use http::{HeaderValue, StatusCode};

use crate::App;
use crate::error::ApiError;
use crate::request::OCTETS;
use crate::request::conditions::{self, MessageQuery};
use crate::request::{self, Context, invalid_field, short_text};
use crate::{item, read, respond};

type KeyParser<'a> = &'a dyn Fn(String) -> Result<ConfigKey, InvalidName>;

/// `POST …/txn`.
pub(crate) async fn post(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::with_keys(request);
    let MessageQuery { message } = read::query(&context)?;
    let namespace = request::namespace(namespace)?;
    let (sent, bytes) =
        request::json_up_to::<TxnRequest>(&context, body, request::TXN_BODY_BYTES_MAX).await?;
    let mut txn = validate(namespace, sent, &context)?;
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        if let domain::TxnOp::Put { session: Some(id), .. } = op {
            *id = app.service.session_id(&context.caller, id.clone()).await;
        }
    }
    let options = conditions::options(&context, &txn.namespace, &bytes, message)?;
    let Revised { value, revision } = app.service.txn(&context.caller, txn, options).await?;
    let view = TxnAnswer {
        succeeded: value.succeeded,
        revision: value.written_at.unwrap_or(revision).as_u64(),
        results: value.results.into_iter().map(result).collect(),
    };
    let render = move || respond::json(StatusCode::OK, &view, revision);
    if !context.caller.permit().has_large_response() {
        return Ok(render());
    }
    let stopped = |_| crate::error::outcome_unknown("the node is shutting down".to_owned(), false);
    Box::pin(context.caller.permit().offload(render)).await.map_err(stopped)
}

fn validate(namespace: NamespaceName, sent: TxnRequest, context: &Context) -> Result<Txn, ApiError> {
    let TxnRequest { compare, success, failure } = sent;
    check_length("/compare", compare.len())?;
    let key = &|text| context.key(text);
    let conditions = compare.into_iter().enumerate();
    let conditions = conditions.map(|(at, sent)| condition(&format!("/compare/{at}"), sent, key));
    Ok(Txn {
        namespace,
        guard: context.guard()?,
        compare: conditions.collect::<Result<_, _>>()?,
        success: ops("/success", success, key)?,
        failure: ops("/failure", failure, key)?,
    })
}

fn check_length(pointer: &str, length: usize) -> Result<(), ApiError> {
    if length <= limits::TXN_OPS_MAX {
        return Ok(());
    }
    let why = format!("the list has {length} elements; the limit is {}", limits::TXN_OPS_MAX);
    Err(Problem::new(ErrorCode::OutOfRange, why).with_pointer(pointer).into())
}

/// Adds the JSON pointer to the error of an invalid name.
pub(crate) fn named<N>(pointer: &str, name: Result<N, InvalidName>) -> Result<N, ApiError> {
    name.map_err(|invalid| {
        Problem::new(ErrorCode::InvalidName, invalid.to_string()).with_pointer(pointer).into()
    })
}

fn condition(pointer: &str, sent: TxnCompare, parse_key: KeyParser<'_>) -> Result<Compare, ApiError> {
    let config_key = |key| named(&format!("{pointer}/key"), parse_key(key));
    Ok(match sent {
        TxnCompare::Revision { key, target, op, value } => {
            let test = match target {
                RevisionTarget::ModRevision => KeyTest::ModRevision,
                RevisionTarget::CreateRevision => KeyTest::CreateRevision,
                RevisionTarget::Version => KeyTest::Version,
            };
            Compare::Key { key: config_key(key)?, test: test(comparison(op), value) }
        }
        TxnCompare::Value { key, op, value } => {
            Compare::Key { key: config_key(key)?, test: KeyTest::Value(comparison(op), value.into()) }
        }
        TxnCompare::Exists { key, exists } => {
            Compare::Key { key: config_key(key)?, test: KeyTest::Exists(exists) }
        }
        TxnCompare::Held { lock, token, claim } => Compare::Lock {
            lock: named(&format!("{pointer}/lock"), LockName::new(lock))?,
            claim: claim.map(|claim| named(&format!("{pointer}/claim"), ClaimId::new(claim))).transpose()?,
            token: FencingToken::of_grant(Revision::new(token)),
        },
    })
}

const fn comparison(op: CompareOp) -> Comparison {
    match op {
        CompareOp::Equal => Comparison::Equal,
        CompareOp::NotEqual => Comparison::NotEqual,
        CompareOp::Less => Comparison::Less,
        CompareOp::Greater => Comparison::Greater,
    }
}

/// Validates a list of operations. A key may appear only once: otherwise the order would matter, and two
/// writes of the key would share one revision.
fn ops(pointer: &str, sent: Vec<TxnOp>, parse_key: KeyParser<'_>) -> Result<Vec<domain::TxnOp>, ApiError> {
    check_length(pointer, sent.len())?;
    let mut keys = BTreeSet::new();
    let mut ops = Vec::with_capacity(sent.len());
    for (at, sent) in sent.into_iter().enumerate() {
        let (name, op) = match sent {
            TxnOp::Put(sent) => ("put", put(&format!("{pointer}/{at}/put"), sent, parse_key)?),
            TxnOp::Delete(TxnKey { key }) => {
                let key = named(&format!("{pointer}/{at}/delete/key"), parse_key(key))?;
                ("delete", domain::TxnOp::Delete { key })
            }
            TxnOp::Get(TxnKey { key }) => {
                let key = named(&format!("{pointer}/{at}/get/key"), parse_key(key))?;
                ("get", domain::TxnOp::Get { key })
            }
        };
        if !keys.insert(op.key().clone()) {
            let why = format!("the key {} appears more than once in this list", op.key());
            return Err(invalid_field(&format!("{pointer}/{at}/{name}/key"), why));
        }
        ops.push(op);
    }
    Ok(ops)
}

fn put(pointer: &str, sent: TxnPut, parse_key: KeyParser<'_>) -> Result<domain::TxnOp, ApiError> {
    let TxnPut { key, value: bytes, content_type, session, managed_by } = sent;
    let BatchValue { value, content_type, managed_by } =
        value(pointer, bytes, limits::VALUE_BYTES_MAX, content_type, managed_by)?;
    let of = |member: &str| format!("{pointer}/{member}");
    let key = named(&of("key"), parse_key(key))?;
    let session = session.map(|session| named(&of("session"), SessionId::new(session))).transpose()?;
    Ok(domain::TxnOp::Put { key, value, content_type, session, managed_by })
}

/// Validates the value of a put and its metadata, whose fields are below `pointer`.
pub(crate) fn value(
    pointer: &str,
    value: Vec<u8>,
    bytes_max: usize,
    content_type: Option<String>,
    managed_by: Option<String>,
) -> Result<BatchValue, ApiError> {
    let of = |member: &str| format!("{pointer}/{member}");
    if value.len() > bytes_max {
        let why = format!("the value exceeds the limit of {bytes_max} bytes");
        return Err(Problem::new(ErrorCode::TooLarge, why).with_pointer(of("value")).into());
    }
    Ok(BatchValue {
        value: value.into(),
        content_type: content_type
            .map_or_else(|| Ok(OCTETS.to_owned()), |text| media_type(&of("content_type"), text))?,
        managed_by: short_text(
            &of("managed_by"),
            managed_by.unwrap_or_default(),
            limits::MANAGED_BY_BYTES_MAX,
        )?,
    })
}

/// Validates a media type, which a read must be able to return as a header.
fn media_type(pointer: &str, text: String) -> Result<String, ApiError> {
    let is_header = HeaderValue::from_str(&text).is_ok_and(|value| value.to_str().is_ok());
    if text.trim().is_empty() || text.len() > limits::CONTENT_TYPE_BYTES_MAX || !is_header {
        let why = format!(
            "a media type must be 1 to {} visible ASCII characters or spaces",
            limits::CONTENT_TYPE_BYTES_MAX
        );
        return Err(invalid_field(pointer, why));
    }
    Ok(text)
}

fn result(done: domain::TxnResult) -> TxnResult {
    match done {
        domain::TxnResult::Put { key, create_revision, mod_revision, version } => {
            TxnResult::Put(item::of_write(&key, create_revision, mod_revision, version))
        }
        domain::TxnResult::Deleted { key, deleted } => {
            TxnResult::Delete(TxnDeleted { key: key.into(), deleted })
        }
        domain::TxnResult::Got { key, item: found } => {
            TxnResult::Get(TxnRead { key: key.into(), item: found.map(item::of_item) })
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::config::{TxnKey, TxnOp};

    use super::{ConfigKey, media_type, ops};

    #[test]
    fn a_duplicate_key_is_rejected_with_its_pointer() {
        let key = |key: &str| TxnKey { key: key.to_owned() };
        assert!(
            ops("/success", vec![TxnOp::Get(key("a")), TxnOp::Delete(key("b"))], &ConfigKey::new).is_ok()
        );
        let twice = vec![TxnOp::Get(key("a")), TxnOp::Delete(key("b")), TxnOp::Delete(key("a"))];
        let refused = ops("/success", twice, &ConfigKey::new).unwrap_err();
        assert_eq!(refused.0.pointer.as_deref(), Some("/success/2/delete/key"));
    }

    #[test]
    fn a_media_type_is_what_a_header_can_carry() {
        assert!(media_type("/t", "text/plain; charset=utf-8".to_owned()).is_ok());
        for bad in ["", " ", "text/\n", "text/ö", &"x".repeat(257)] {
            assert!(media_type("/t", bad.to_owned()).is_err(), "{bad:?}");
        }
    }
}
