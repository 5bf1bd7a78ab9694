//! The routes that list, read, write and delete policy records, which are the same for every kind.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, get};
use holdfast_api::access::{RecordList, RecordWrite};
use holdfast_api::query::{Consistency, RecordsQuery};
use holdfast_api::{ErrorCode, path};
use holdfast_node::service::{RecordChange, Revised};
use http::StatusCode;
use serde_json::Value;

use super::admin;
use super::spec::RecordJson;
use crate::error::ApiError;
use crate::request::{self, Context, invalid_field};
use crate::{App, respond};

/// The largest body of a record. A role with the most rules and the longest names is smaller.
const RECORD_BYTES_MAX: usize = 256 << 10;

pub(super) fn routes<T: RecordJson>() -> [(String, MethodRouter<Arc<App>>); 2] {
    let all = path::records(&T::KIND);
    [(format!("{all}/{{name}}"), get(read::<T>).put(put::<T>).delete(delete::<T>)), (all, get(list::<T>))]
}

async fn list<T: RecordJson>(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let query: RecordsQuery = crate::read::query(&context)?;
    let admin = admin(&app, &context).await?;
    let Revised { value: policy, revision } = if query.consistency == Some(Consistency::Stale) {
        admin.stale_policy().await?
    } else {
        admin.policy().await?
    };
    let items = policy.records(T::STORED_KIND).filter_map(|stored| T::from_record(&stored.record)).collect();
    Ok(respond::json(StatusCode::OK, &RecordList { items, revision: revision.as_u64() }, revision))
}

async fn read<T: RecordJson>(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let Revised { value: policy, revision } = admin(&app, &context).await?.policy().await?;
    let record = policy.get(T::STORED_KIND, &name).and_then(|stored| T::from_record(&stored.record));
    Ok(respond::json(StatusCode::OK, &record.ok_or_else(|| not_found::<T>(&name))?, revision))
}

async fn put<T: RecordJson>(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = admin(&app, &context).await?;
    let (json, sent) = request::json_up_to::<T>(&context, body, RECORD_BYTES_MAX).await?;
    reject_unknown_fields(&json, &sent)?;
    if !json.name().is_empty() && json.name() != name {
        return Err(invalid_field("/name", format!("name must be absent or match the path, {name:?}")));
    }
    let record = json.into_record(name)?;
    record.validate().map_err(|invalid| ApiError::new(ErrorCode::InvalidField, invalid.to_string()))?;
    let replay = context.replay_key("", &sent)?;
    Ok(written(&admin.put(record, replay).await?))
}

async fn delete<T: RecordJson>(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let admin = admin(&app, &context).await?;
    let deleted = admin.delete(T::STORED_KIND, name.clone(), context.replay_key("", b"")?).await?;
    // A mistyped name must not look like withdrawn access.
    if !deleted.value.existed {
        return Err(not_found::<T>(&name));
    }
    Ok(written(&deleted))
}

fn written(result: &Revised<RecordChange>) -> Response {
    let revision = result.value.changed_at.unwrap_or(result.revision);
    respond::json(StatusCode::OK, &RecordWrite { revision: revision.as_u64() }, result.revision)
}

fn not_found<T: RecordJson>(name: &str) -> ApiError {
    ApiError::new(ErrorCode::KeyNotFound, format!("the {} {name:?} does not exist", T::STORED_KIND))
}

/// Rejects a field that parsing dropped. The types ignore unknown fields, because they are also responses.
fn reject_unknown_fields<T: RecordJson>(parsed: &T, sent: &[u8]) -> Result<(), ApiError> {
    let kept = serde_json::to_value(parsed).expect("a record is plain data");
    match dropped_field(&serde_json::from_slice(sent).unwrap_or_default(), &kept) {
        Some(pointer) => Err(invalid_field(&pointer, format!("unknown field {pointer:?}"))),
        None => Ok(()),
    }
}

/// Returns the JSON pointer of a field of `sent` that `kept` lacks. A record omits only `null` and `"unlimited": false`.
fn dropped_field(sent: &Value, kept: &Value) -> Option<String> {
    if let Value::Array(items) = sent {
        let mut items = items.iter().enumerate();
        return items
            .find_map(|(index, item)| Some(format!("/{index}{}", dropped_field(item, &kept[index])?)));
    }
    sent.as_object()?.iter().find_map(|(name, value)| {
        let below = match kept.get(name) {
            Some(kept) => dropped_field(value, kept)?,
            None if value.is_null() || (name == "unlimited" && *value == false) => return None,
            None => String::new(),
        };
        Some(format!("/{}{below}", name.replace('~', "~0").replace('/', "~1")))
    })
}
