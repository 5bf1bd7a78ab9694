//! The contents of a policy record before and after a change, as the audit log shows them.

use holdfast_core::access::{AccessChange, Binding, Issuer, Policy, Quota, Record, Role, Spec, Token};
use serde::Serialize;
use serde_json::{Value, json};

/// The fields that a change of the policy adds to its lines.
#[derive(Debug, Clone, Default, Serialize)]
pub struct PolicyChange {
    #[serde(skip_serializing_if = "Option::is_none")]
    record: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<Value>,
}

impl PolicyChange {
    /// Describes a change that is about to be made to `policy`.
    pub fn new(change: &AccessChange, policy: &Policy) -> Self {
        let (record, previous) = match change {
            AccessChange::Put(record) => (Some(record), policy.get(record.kind(), &record.name)),
            AccessChange::Delete { kind, name } => (None, policy.get(*kind, name)),
            AccessChange::SetKeys { .. } => (None, None),
        };
        Self { record: record.map(describe), previous: previous.map(|stored| describe(&stored.record)) }
    }
}

/// Returns the fields that are set, without a token's digest. Times are Unix seconds, as in the API.
fn describe(record: &Record) -> Value {
    let mut fields = match &record.spec {
        Spec::Role(Role { rules }) => {
            json!({ "rules": rules.iter().map(ToString::to_string).collect::<Vec<_>>() })
        }
        Spec::Binding(Binding { role, subjects, namespace }) => {
            let namespace = namespace.as_ref().map_or("*", |name| name.as_str());
            json!({ "role": role, "subjects": subjects, "namespace": namespace })
        }
        Spec::Token(Token { subject, expires_ms, .. })
        | Spec::SuspendedToken(Token { subject, expires_ms, .. }) => {
            json!({ "subject": subject, "expires_at": expires_ms.map(|ms| ms / 1000) })
        }
        Spec::Issuer(Issuer { url, audience, groups_claim, ca_pem }) => {
            json!({ "url": url, "audience": audience, "groups_claim": groups_claim, "ca": ca_pem })
        }
        Spec::Revocation(revocation) => json!({ "revoked_at": revocation.issued_until_ms / 1000 }),
        Spec::Quota(Quota { namespace, account, unlimited, limits, .. }) => {
            let mut fields = json!(limits);
            fields["namespace"] = json!(namespace.as_ref().map(|name| name.as_str()));
            fields["account"] = json!(account);
            fields["unlimited"] = json!(unlimited);
            fields
        }
    };
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    fields
}
