//! Adds to the body schemas what the types do not express: the store's limits, and dependencies between
//! fields.

use holdfast_core::{Revision, limits};
use serde_json::{Map, Value, json};

/// Returns the limited fields of request bodies: the schema, the field and its constraints.
fn field_limits() -> Vec<(&'static str, &'static str, Value)> {
    let number = |min: u64, max: u64| json!({ "minimum": min, "maximum": max });
    let text =
        |bytes_max: usize| json!({ "maxLength": bytes_max, "pattern": "^[^\\x00-\\x1f\\x7f-\\x9f]*$" });
    let revision = || number(0, Revision::MAX.as_u64());
    let id = || json!({ "minLength": 1, "maxLength": limits::ID_BYTES_MAX, "pattern": ID });
    let ttl = || number(limits::TTL_MS_MIN, limits::TTL_MS_MAX);
    let wait = || json!({ "minimum": 0, "maximum": limits::WAIT_MS_MAX, "default": 0 });
    let permits = || number(1, limits::PERMITS_MAX);
    let address = || json!({ "pattern": format!("^[!-~]{{1,253}}:{PORT}$") });
    let list = |length_max: usize| json!({ "maxItems": length_max });
    let folder = json!({ "type": "string", "maxLength": limits::KEY_BYTES_MAX, "pattern": "(^|/)$" });
    let layers = || json!({ "minItems": 1, "maxItems": limits::LAYERS_MAX, "items": folder });
    let holding =
        || json!({ "maxItems": limits::HOLDING_MAX, "items": narrowed(id(), &json!({ "type": "string" })) });
    let labels = || {
        json!({
            "maxProperties": limits::SESSION_LABELS_MAX,
            "propertyNames": narrowed(text(limits::LABEL_BYTES_MAX), &json!({ "minLength": 1 })),
            "additionalProperties": narrowed(text(limits::LABEL_BYTES_MAX), &json!({ "type": "string" })),
        })
    };
    let put = |(schema, bytes_max): (_, usize)| {
        [
            (schema, "key", config_key()),
            (schema, "value", json!({ "maxLength": bytes_max })),
            (schema, "value_base64", json!({ "maxLength": bytes_max.div_ceil(3) * 4, "pattern": BASE64 })),
            (
                schema,
                "content_type",
                json!({ "maxLength": limits::CONTENT_TYPE_BYTES_MAX, "pattern": r"^[\t -~]*[!-~][\t -~]*$" }),
            ),
            (schema, "managed_by", text(limits::MANAGED_BY_BYTES_MAX)),
        ]
    };
    let mut fields = vec![
        ("SessionRequest", "ttl_ms", narrowed(ttl(), &json!({ "default": limits::TTL_MS_DEFAULT }))),
        (
            "SessionRequest",
            "lock_delay_ms",
            narrowed(number(0, limits::LOCK_DELAY_MS_MAX), &json!({ "default": 0 })),
        ),
        ("SessionRequest", "name", text(limits::LABEL_BYTES_MAX)),
        ("SessionRequest", "labels", labels()),
        ("KeepalivesRequest", "sessions", json!({ "items": narrowed(id(), &json!({ "type": "string" })) })),
        ("ClaimRequest", "session", id()),
        ("ClaimRequest", "ttl_ms", ttl()),
        ("ClaimRequest", "wait_ms", wait()),
        ("ClaimRequest", "permits", permits()),
        ("ClaimRequest", "of", permits()),
        ("ClaimRequest", "label", text(limits::LABEL_BYTES_MAX)),
        ("LockSetRequest", "session", id()),
        ("LockSetRequest", "wait_ms", wait()),
        ("LockSetRequest", "locks", json!({ "minItems": 1, "maxItems": limits::LOCK_SET_MAX })),
        ("LockSetRequest", "label", text(limits::LABEL_BYTES_MAX)),
        ("SetLock", "name", lock_name()),
        ("SetLock", "permits", permits()),
        ("SetLock", "of", permits()),
        ("ForceReleaseRequest", "fencing_token", revision()),
        ("ForceReleaseRequest", "reason", text(limits::REASON_BYTES_MAX)),
        ("RollbackRequest", "to_revision", revision()),
        ("RetentionChange", "versions", number(1, limits::RETAINED_VERSIONS_MAX)),
        ("RetentionChange", "age_ms", number(1, limits::RETAINED_MS_MAX)),
        ("RetentionChange", "bytes", number(1, limits::RETAINED_BYTES_MAX)),
        ("ClaimRequest", "min_hold_ms", number(0, limits::MIN_HOLD_MS_MAX)),
        ("ClaimRequest", "holding", holding()),
        ("LockSetRequest", "holding", holding()),
        ("MaintenanceRequest", "for_ms", number(1, limits::MAINTENANCE_MS_MAX)),
        (
            "MaintenanceRequest",
            "reason",
            narrowed(text(limits::REASON_BYTES_MAX), &json!({ "minLength": 1 })),
        ),
        ("MaintenanceRequest", "by", text(limits::LABEL_BYTES_MAX)),
        ("HoldRequest", "min_hold_ms", number(0, limits::MIN_HOLD_MS_MAX)),
        ("ReleaseRequest", "prefixes", layers()),
        ("ReleaseRequest", "name", id()),
        ("ReleaseRequest", "message", json!({ "maxLength": limits::MESSAGE_BYTES_MAX })),
        ("ReleaseRequest", "keep", number(1, limits::RELEASES_KEPT_MAX)),
        ("RolloutRequest", "steps", list(limits::ROLLOUT_STEPS_MAX)),
        ("RolloutRequest", "pause_ms", number(0, limits::ROLLOUT_PAUSE_MS_MAX)),
        ("RolloutRequest", "deadline_ms", number(1, limits::ROLLOUT_DEADLINE_MS_MAX)),
        ("RolloutStep", "percent", number(1, 100)),
        ("RolloutStep", "labels", labels()),
        ("ConsumerReport", "labels", labels()),
        ("ConsumerReport", "prefixes", layers()),
        ("ConsumerReport", "id", text(limits::ID_BYTES_MAX)),
        ("ConsumerReport", "name", text(limits::LABEL_BYTES_MAX)),
        ("ConsumerReport", "applied", revision()),
        ("ConsumerReport", "wait_ms", number(0, holdfast_node::service::REPORT_WAIT_MS_MAX)),
        ("EraseRequest", "key", config_key()),
        ("TxnRequest", "compare", list(limits::TXN_OPS_MAX)),
        ("TxnRequest", "success", list(limits::TXN_OPS_MAX)),
        ("TxnRequest", "failure", list(limits::TXN_OPS_MAX)),
        ("TxnPut", "session", id()),
        ("BatchRequest", "put", list(limits::BATCH_KEYS_MAX)),
        (
            "BatchRequest",
            "delete",
            narrowed(
                list(limits::BATCH_KEYS_MAX),
                &json!({ "items": narrowed(config_key(), &json!({ "type": "string" })) }),
            ),
        ),
        ("BatchRequest", "prefix", json!({ "maxLength": limits::KEY_BYTES_MAX })),
        ("BatchRequest", "unchanged_since", revision()),
        ("Znode", "data_base64", json!({ "pattern": BASE64 })),
        ("TxnKey", "key", config_key()),
        ("BootstrapRequest", "cluster_id", json!({ "pattern": "^[A-Za-z0-9_.-]{1,64}$" })),
        ("AddMemberRequest", "name", text(253)),
        ("AddMemberRequest", "api", address()),
        ("AddMemberRequest", "peer", address()),
        ("AddMemberRequest", "gossip", address()),
        ("SetAddressRequest", "api", address()),
        ("SetAddressRequest", "peer", address()),
        ("SetAddressRequest", "gossip", address()),
    ];
    fields.extend(
        [("TxnPut", limits::VALUE_BYTES_MAX), ("BatchPut", limits::BATCH_BYTES_MAX)]
            .into_iter()
            .flat_map(put),
    );
    fields
}

/// From 1 to 65535, without a leading zero.
const PORT: &str = "([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])";
const ID: &str = "^[A-Za-z0-9][A-Za-z0-9._:-]*$";
/// Canonical base64: padded, with the unused bits zero.
const BASE64: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// The pattern of a lock or election name.
pub(super) const LOCK_NAME: &str = r#"(?![ !"]|#$|\.{1,2}$)[^\x00-\x1f\x7f-\x9f]+"#;

fn lock_name() -> Value {
    json!({ "maxLength": limits::LOCK_NAME_BYTES_MAX, "pattern": format!("^{LOCK_NAME}$") })
}

pub(super) fn config_key() -> Value {
    let segment = r"(?!\.{1,2}(/|$))[^/\x00-\x1f\x7f-\x9f]+";
    json!({ "maxLength": limits::KEY_BYTES_MAX, "pattern": format!("^{segment}(/{segment})*$") })
}

/// Returns the constraints on the fields of transaction conditions.
fn condition_fields() -> [(&'static str, Value); 5] {
    [
        ("key", config_key()),
        ("lock", lock_name()),
        ("claim", json!({ "maxLength": limits::ID_BYTES_MAX, "pattern": ID })),
        ("token", json!({ "maximum": Revision::MAX.as_u64() })),
        ("value_base64", json!({ "pattern": BASE64 })),
    ]
}

/// Returns the constraints between the fields of a body.
fn bodies() -> Vec<(&'static str, Value)> {
    // Only a semaphore has permits, but `permits: 1` is the default of every claim.
    let permits = json!({
        "if": { "required": ["mode"], "properties": { "mode": { "const": "permits" } } },
        "then": { "required": ["of"], "properties": { "of": { "type": "integer" } } },
        "else": { "properties": { "of": { "type": "null" }, "permits": { "enum": [1, null] } } },
    });
    vec![("ClaimRequest", permits.clone()), ("SetLock", permits)]
}

fn narrowed(mut schema: Value, more: &Value) -> Value {
    narrow(&mut schema, more);
    schema
}

/// Adds constraints to a schema.
pub(super) fn narrow(schema: &mut Value, more: &Value) {
    let schema = schema.as_object_mut().expect("a schema is an object");
    let more = more.as_object().expect("a schema is an object");
    schema.extend(more.iter().map(|(name, value)| (name.clone(), value.clone())));
}

/// Adds the limits to the schemas, and makes the optional fields of responses non-nullable.
pub(super) fn add_limits(schemas: &mut Map<String, Value>) {
    for (schema, member, bounds) in field_limits() {
        let properties = schemas.get_mut(schema).and_then(|schema| schema.get_mut("properties"));
        let member = properties.and_then(|properties| properties.get_mut(member));
        narrow(member.expect("a bounded member is one of its schema"), &bounds);
    }
    let conditions = schemas.get_mut("TxnCompare").and_then(|schema| schema["oneOf"].as_array_mut());
    for condition in conditions.expect("a condition is one of several") {
        for (member, bounds) in condition_fields() {
            if let Some(member) = condition["properties"].get_mut(member) {
                narrow(member, &bounds);
            }
        }
        if condition["properties"]["value"]["type"] == "integer" {
            narrow(&mut condition["properties"]["value"], &json!({ "maximum": Revision::MAX.as_u64() }));
        }
    }
    let operations = schemas.get_mut("TxnOp").and_then(|schema| schema["oneOf"].as_array_mut());
    for operation in operations.expect("an operation is one of several") {
        narrow(operation, &json!({ "additionalProperties": false }));
    }
    for (schema, rule) in bodies() {
        narrow(schemas.get_mut(schema).expect("the body has a schema"), &rule);
    }
    schemas.values_mut().for_each(remove_optional_nulls);
}

/// Makes optional fields non-nullable, because a response omits them instead. Request bodies, recognized by
/// `additionalProperties: false`, may still send null.
fn remove_optional_nulls(schema: &mut Value) {
    let Some(members) = schema.as_object_mut() else {
        schema.as_array_mut().into_iter().flatten().for_each(remove_optional_nulls);
        return;
    };
    if members.get("additionalProperties") == Some(&Value::Bool(false)) {
        return;
    }
    let required = members.get("required").cloned().unwrap_or_default();
    let is_required = |name: &String| required.as_array().is_some_and(|list| list.contains(&json!(name)));
    if let Some(Value::Object(properties)) = members.get_mut("properties") {
        properties
            .iter_mut()
            .filter(|(name, _)| !is_required(name))
            .for_each(|(_, member)| remove_null(member));
    }
    members.values_mut().for_each(remove_optional_nulls);
}

/// Removes null from the values that a schema allows.
pub(super) fn remove_null(schema: &mut Value) {
    let Some(members) = schema.as_object_mut() else { return };
    if let Some(Value::Array(types)) = members.get_mut("type") {
        types.retain(|kind| kind != "null");
        if let [only] = types.as_slice() {
            let only = only.clone();
            members.insert("type".to_owned(), only);
        }
    }
    if let Some(Value::Array(choices)) = members.get_mut("oneOf") {
        choices.retain(|choice| choice != &json!({ "type": "null" }));
        if let [Value::Object(only)] = choices.as_slice() {
            let only = only.clone();
            members.remove("oneOf");
            members.extend(only);
        }
    }
}
