//! The `Idempotency-Key` of a request, and the ids and records that follow from it.

use axum::extract::Request;
use holdfast_api::header;
use holdfast_core::domain::ReplayKey;
use holdfast_node::service::{Caller, Service};
use http::HeaderMap;

use super::{Context, IDEMPOTENCY_KEY_BYTES_MAX, digest, invalid_header, text_header};
use crate::error::ApiError;
use crate::openapi;

/// The first part of every idempotency scope and derived id. Stored records depend on it.
const SCOPE: &[u8] = b"anonymous";

/// The request extension of a write whose attempts can have different subjects. It has the hash of the key and the subject that
/// they all use, or `None` if they use the key as it was sent.
#[derive(Clone, Copy)]
pub(crate) struct RegisteredKey(Option<[u8; 32]>);

/// Registers the key of a request, if the subject of its token can change. That takes a commit.
pub(crate) async fn register_key(
    service: &Service,
    caller: &Caller,
    request: &mut Request,
    route: &str,
) -> Result<(), ApiError> {
    let token = caller.authenticated().token_that_may_change_subject();
    let Some(token) = token.filter(|_| openapi::replays(request.method(), route)) else { return Ok(()) };
    let Some(key) = sent_key(request.headers())? else { return Ok(()) };
    let method = request.method().as_str().as_bytes();
    let scope = digest(&[b"owner", token, method, request.uri().path().as_bytes(), key.as_bytes()]);
    let registered = Box::pin(service.register_key(caller, scope, owned_key(caller, &key))).await?;
    request.extensions_mut().insert(RegisteredKey(registered));
    Ok(())
}

fn sent_key(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(key) = text_header(headers, header::IDEMPOTENCY_KEY)? else { return Ok(None) };
    let key = key.trim().trim_matches('"').trim();
    if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        let why = format!("must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes long");
        return Err(invalid_header(header::IDEMPOTENCY_KEY, &why));
    }
    Ok(Some(key.to_owned()))
}

fn owned_key(caller: &Caller, key: &str) -> Option<[u8; 32]> {
    let subject = caller.authenticated().owner_of_keys()?;
    Some(digest(&[subject.as_str().as_bytes(), key.as_bytes()]))
}

impl Context {
    /// The `Idempotency-Key`, if one was sent. That of a subject is hashed with the subject, so no two subjects share a key.
    pub(crate) fn idempotency_key(&self) -> Result<Option<String>, ApiError> {
        let Some(key) = sent_key(&self.headers)? else { return Ok(None) };
        let owned = match self.registered_key {
            Some(RegisteredKey(owned)) => owned,
            None => owned_key(&self.caller, &key),
        };
        Ok(Some(owned.map_or(key, hex::encode)))
    }

    /// The replay key of this request, if it carries an `Idempotency-Key`.
    ///
    /// The scope identifies the caller, the resource and the key. The fingerprint covers everything that
    /// determines the request's effect.
    pub(crate) fn replay_key(&self, namespace: &str, body: &[u8]) -> Result<Option<ReplayKey>, ApiError> {
        let Some(key) = self.idempotency_key()? else { return Ok(None) };
        let scope = digest(&[
            SCOPE,
            namespace.as_bytes(),
            self.method.as_str().as_bytes(),
            self.uri.path().as_bytes(),
            key.as_bytes(),
        ]);
        let mut parts: Vec<&[u8]> = vec![self.uri.query().unwrap_or("").as_bytes(), body];
        for name in ["content-type", "if-match", "if-none-match", header::GUARD, header::MANAGED_BY] {
            parts.push(self.headers.get(name).map_or(b"", |value| value.as_bytes()));
        }
        Ok(Some(ReplayKey { scope, fingerprint: digest(&parts) }))
    }

    /// Returns a server-chosen id. It is derived from the idempotency key if there is one, so that a retry
    /// gets the same id, and is random otherwise.
    pub(crate) fn chosen_id(&self) -> Result<String, ApiError> {
        let bytes: [u8; 32] = match self.idempotency_key()? {
            Some(key) => {
                digest(&[SCOPE, self.method.as_str().as_bytes(), self.uri.path().as_bytes(), key.as_bytes()])
            }
            None => rand::random(),
        };
        Ok(hex::encode(&bytes[..16]))
    }
}
