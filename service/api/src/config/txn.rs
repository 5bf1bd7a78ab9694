//! Transactions: `POST /v1/namespaces/{ns}/txn`. A transaction evaluates its conditions and runs one of two
//! lists of operations atomically. All of its writes share one revision.

use serde::{Deserialize, Serialize};

use crate::config::{
    ConfigItem, ConfigWrite,
    value::{Base64, ConflictingValueFields, ValueJson},
};

/// A transaction request. Omitted lists are treated as empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TxnRequest {
    /// Conditions that must all be true for `success` to run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub compare: Vec<TxnCompare>,
    /// Operations to run if all conditions are true.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub success: Vec<TxnOp>,
    /// Operations to run if any condition is false.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failure: Vec<TxnOp>,
}

/// A transaction condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "CompareJson", into = "CompareJson")]
pub enum TxnCompare {
    /// Compares a revision or the version of a key. For a missing key, these are all 0.
    Revision {
        /// Config key.
        key: String,
        /// Field to compare.
        target: RevisionTarget,
        /// Operator, with the item's field on the left and `value` on the right.
        op: CompareOp,
        /// Number to compare with.
        value: u64,
    },
    /// Compares the value of a key byte by byte. Always false for a missing key.
    Value {
        /// Config key.
        key: String,
        /// Operator, with the item's value on the left and `value` on the right.
        op: CompareOp,
        /// Bytes to compare with.
        value: Vec<u8>,
    },
    /// Checks whether a key exists.
    Exists {
        /// Config key.
        key: String,
        /// True if the key must exist, false if it must not.
        exists: bool,
    },
    /// Checks that a lock is held with exactly this fencing token.
    Held {
        /// Name of the lock, in the namespace of the transaction.
        lock: String,
        /// Fencing token of the grant.
        token: u64,
        /// Claim that must hold the lock. If absent, any claim matches.
        claim: Option<String>,
    },
}

/// The numeric field of an item that a condition compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RevisionTarget {
    /// Revision of the last write.
    ModRevision,
    /// Revision at which the item was created.
    CreateRevision,
    /// Number of writes since the item was created.
    Version,
}

/// Comparison operator. The item's field is the left operand and the given value is the right operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum CompareOp {
    /// Equal.
    #[serde(rename = "=")]
    Equal,
    /// Not equal.
    #[serde(rename = "!=")]
    NotEqual,
    /// The item's field is less than the given value.
    #[serde(rename = "<")]
    Less,
    /// The item's field is greater than the given value.
    #[serde(rename = ">")]
    Greater,
}

impl CompareOp {
    /// Returns whether this ordering of the two operands satisfies the operator.
    #[must_use]
    pub const fn holds(self, ordering: std::cmp::Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Less => ordering.is_lt(),
            Self::Greater => ordering.is_gt(),
        }
    }
}

/// The JSON form of a condition.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CompareJson {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    target: Option<TargetJson>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    op: Option<CompareOp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<OperandJson>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_base64: Option<Base64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lock: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claim: Option<String>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TargetJson {
    ModRevision,
    CreateRevision,
    Version,
    Value,
    Exists,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged, expecting = "`value` must be a non-negative integer, a string or a boolean")]
enum OperandJson {
    Number(u64),
    Text(String),
    Bool(bool),
}

/// The reason why the fields of a condition are inconsistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum CompareError {
    #[error("missing field `{0}`")]
    Missing(&'static str),
    #[error("a condition must have either `key`, `target`, `op` and `value`, or `lock` and `token`")]
    Mixed,
    #[error("`value` must be {0} for this target")]
    Operand(&'static str),
    #[error("`value_base64` is only allowed with target `value`")]
    Base64,
    #[error("`op` must be `=` or `!=` for target `exists`")]
    ExistsOp,
    #[error(transparent)]
    Both(#[from] ConflictingValueFields),
}

impl From<RevisionTarget> for TargetJson {
    fn from(target: RevisionTarget) -> Self {
        match target {
            RevisionTarget::ModRevision => Self::ModRevision,
            RevisionTarget::CreateRevision => Self::CreateRevision,
            RevisionTarget::Version => Self::Version,
        }
    }
}

impl From<TxnCompare> for CompareJson {
    fn from(compare: TxnCompare) -> Self {
        match compare {
            TxnCompare::Revision { key, target, op, value } => Self {
                key: Some(key),
                target: Some(target.into()),
                op: Some(op),
                value: Some(OperandJson::Number(value)),
                ..Self::default()
            },
            TxnCompare::Value { key, op, value } => {
                let ValueJson { value, value_base64 } = ValueJson::from(Some(value));
                Self {
                    key: Some(key),
                    target: Some(TargetJson::Value),
                    op: Some(op),
                    value: value.map(OperandJson::Text),
                    value_base64,
                    ..Self::default()
                }
            }
            TxnCompare::Exists { key, exists } => Self {
                key: Some(key),
                target: Some(TargetJson::Exists),
                op: Some(CompareOp::Equal),
                value: Some(OperandJson::Bool(exists)),
                ..Self::default()
            },
            TxnCompare::Held { lock, token, claim } => {
                Self { lock: Some(lock), token: Some(token), claim, ..Self::default() }
            }
        }
    }
}

impl TryFrom<CompareJson> for TxnCompare {
    type Error = CompareError;

    fn try_from(json: CompareJson) -> Result<Self, Self::Error> {
        let CompareJson { key, target, op, value, value_base64, lock, token, claim } = json;
        if let Some(lock) = lock {
            if key.is_some() || target.is_some() || op.is_some() || value.is_some() || value_base64.is_some()
            {
                return Err(CompareError::Mixed);
            }
            return Ok(Self::Held { lock, token: token.ok_or(CompareError::Missing("token"))?, claim });
        }
        if token.is_some() || claim.is_some() {
            return Err(CompareError::Mixed);
        }
        let key = key.ok_or(CompareError::Missing("key"))?;
        let target = target.ok_or(CompareError::Missing("target"))?;
        let op = op.ok_or(CompareError::Missing("op"))?;
        match target {
            TargetJson::ModRevision => revision(key, RevisionTarget::ModRevision, op, value, value_base64),
            TargetJson::CreateRevision => {
                revision(key, RevisionTarget::CreateRevision, op, value, value_base64)
            }
            TargetJson::Version => revision(key, RevisionTarget::Version, op, value, value_base64),
            TargetJson::Value => {
                let value = match value {
                    None => None,
                    Some(OperandJson::Text(text)) => Some(text),
                    Some(OperandJson::Number(_) | OperandJson::Bool(_)) => {
                        return Err(CompareError::Operand("a string"));
                    }
                };
                let value = ValueJson { value, value_base64 }.into_bytes()?;
                Ok(Self::Value { key, op, value: value.ok_or(CompareError::Missing("value"))? })
            }
            TargetJson::Exists => {
                let exists = match one_operand(value, value_base64)? {
                    OperandJson::Bool(exists) => exists,
                    OperandJson::Number(_) | OperandJson::Text(_) => {
                        return Err(CompareError::Operand("a boolean"));
                    }
                };
                match op {
                    CompareOp::Equal => Ok(Self::Exists { key, exists }),
                    CompareOp::NotEqual => Ok(Self::Exists { key, exists: !exists }),
                    CompareOp::Less | CompareOp::Greater => Err(CompareError::ExistsOp),
                }
            }
        }
    }
}

fn revision(
    key: String,
    target: RevisionTarget,
    op: CompareOp,
    value: Option<OperandJson>,
    value_base64: Option<Base64>,
) -> Result<TxnCompare, CompareError> {
    match one_operand(value, value_base64)? {
        OperandJson::Number(value) => Ok(TxnCompare::Revision { key, target, op, value }),
        OperandJson::Text(_) | OperandJson::Bool(_) => Err(CompareError::Operand("a number")),
    }
}

fn one_operand(
    value: Option<OperandJson>,
    value_base64: Option<Base64>,
) -> Result<OperandJson, CompareError> {
    match (value, value_base64) {
        (_, Some(_)) => Err(CompareError::Base64),
        (None, None) => Err(CompareError::Missing("value")),
        (Some(value), None) => Ok(value),
    }
}

/// A transaction operation. A key may appear at most once in each list of operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum TxnOp {
    /// Writes an item.
    Put(TxnPut),
    /// Deletes an item. A missing item is not an error.
    Delete(TxnKey),
    /// Reads an item.
    Get(TxnKey),
}

impl TxnOp {
    /// Returns the key that the operation applies to.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Put(put) => &put.key,
            Self::Delete(TxnKey { key }) | Self::Get(TxnKey { key }) => key,
        }
    }
}

/// A write in a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "PutJson", into = "PutJson")]
pub struct TxnPut {
    /// Config key.
    pub key: String,
    /// Value to write.
    pub value: Vec<u8>,
    /// Media type of the value. Defaults to `application/octet-stream`.
    pub content_type: Option<String>,
    /// Session to attach the item to. The item is deleted when that session ends. If absent, the item is
    /// permanent.
    pub session: Option<String>,
    /// Tool or person that manages the item. Informational only. If absent, the item has no manager.
    pub managed_by: Option<String>,
}

/// A write in a transaction. Give the value either as text or in base64.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = TxnPut))]
struct PutJson {
    /// Config key.
    key: String,
    /// Value to write, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Value to write, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>, content_encoding = "base64"))]
    value_base64: Option<Base64>,
    /// Media type of the value. Defaults to `application/octet-stream`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// Session to attach the item to. The item is deleted when that session ends. If absent, the item is
    /// permanent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    /// Tool or person that manages the item. Informational only. If absent, the item has no manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    managed_by: Option<String>,
}

#[cfg(feature = "schema")]
crate::schema::same_schema_as!(TxnPut, PutJson);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PutError {
    #[error("missing field `value` or `value_base64`")]
    NoValue,
    #[error(transparent)]
    Both(#[from] ConflictingValueFields),
}

impl From<TxnPut> for PutJson {
    fn from(put: TxnPut) -> Self {
        let TxnPut { key, value, content_type, session, managed_by } = put;
        let ValueJson { value, value_base64 } = ValueJson::from(Some(value));
        Self { key, value, value_base64, content_type, session, managed_by }
    }
}

impl TryFrom<PutJson> for TxnPut {
    type Error = PutError;

    fn try_from(json: PutJson) -> Result<Self, Self::Error> {
        let PutJson { key, value, value_base64, content_type, session, managed_by } = json;
        let value = ValueJson { value, value_base64 }.into_bytes()?.ok_or(PutError::NoValue)?;
        Ok(Self { key, value, content_type, session, managed_by })
    }
}

/// The key of a `delete` or `get` operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TxnKey {
    /// Config key.
    pub key: String,
}

/// Response to a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TxnAnswer {
    /// True if all conditions were true and `success` ran, false if `failure` ran.
    pub succeeded: bool,
    /// Store revision after the transaction. All writes of the transaction have this revision.
    pub revision: u64,
    /// One result for each operation that ran, in request order.
    pub results: Vec<TxnResult>,
}

/// The result of one transaction operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum TxnResult {
    /// Result of a `put`.
    Put(ConfigWrite),
    /// Result of a `delete`.
    Delete(TxnDeleted),
    /// Result of a `get`.
    Get(TxnRead),
}

/// The result of a `delete` operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TxnDeleted {
    /// Config key.
    pub key: String,
    /// True if the item existed and was deleted.
    pub deleted: bool,
}

/// The result of a `get` operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TxnRead {
    /// Config key.
    pub key: String,
    /// The item, including its value. Null if the key does not exist.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub item: Option<ConfigItem>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn compare(json: Value) -> Result<TxnCompare, String> {
        serde_json::from_value(json).map_err(|error| error.to_string())
    }

    fn error_of(json: Value) -> String {
        compare(json).unwrap_err()
    }

    #[test]
    fn each_target_takes_its_own_kind_of_value() {
        let message = error_of(json!({"key": "a", "target": "mod_revision", "op": "=", "value": "7"}));
        assert_eq!(message, "`value` must be a number for this target");
        let message = error_of(json!({"key": "a", "target": "value", "op": "=", "value": 7}));
        assert_eq!(message, "`value` must be a string for this target");
        let message = error_of(json!({"key": "a", "target": "exists", "op": "=", "value": 1}));
        assert_eq!(message, "`value` must be a boolean for this target");
        let message = error_of(json!({"key": "a", "target": "version", "op": "=", "value": -1}));
        assert_eq!(message, "`value` must be a non-negative integer, a string or a boolean");
        let message = error_of(json!({"key": "a", "target": "version", "op": "=", "value_base64": "YQ=="}));
        assert_eq!(message, "`value_base64` is only allowed with target `value`");
    }

    #[test]
    fn a_missing_field_of_a_condition_is_named() {
        assert_eq!(error_of(json!({})), "missing field `key`");
        assert_eq!(error_of(json!({"key": "a"})), "missing field `target`");
        assert_eq!(error_of(json!({"key": "a", "target": "value"})), "missing field `op`");
        assert_eq!(error_of(json!({"key": "a", "target": "value", "op": "="})), "missing field `value`");
        assert_eq!(error_of(json!({"lock": "a"})), "missing field `token`");
    }

    #[test]
    fn a_condition_is_about_a_key_or_about_a_lock() {
        let mixed = "a condition must have either `key`, `target`, `op` and `value`, or `lock` and `token`";
        assert_eq!(error_of(json!({"lock": "a", "token": 1, "op": "="})), mixed);
        assert_eq!(
            error_of(json!({"key": "a", "target": "version", "op": "=", "value": 1, "token": 1})),
            mixed
        );
    }

    #[test]
    fn a_value_is_compared_as_bytes() {
        let value = |value: &[u8]| TxnCompare::Value {
            key: "a".to_owned(),
            op: CompareOp::Less,
            value: value.to_vec(),
        };
        let text = json!({"key": "a", "target": "value", "op": "<", "value": "ö"});
        assert_eq!(compare(text), Ok(value("ö".as_bytes())));
        let bytes = json!({"key": "a", "target": "value", "op": "<", "value_base64": "/wA="});
        assert_eq!(compare(bytes), Ok(value(&[0xff, 0])));
        let both = json!({"key": "a", "target": "value", "op": "<", "value": "a", "value_base64": "YQ=="});
        assert!(error_of(both).contains("`value_base64`, not both"));
        let malformed = json!({"key": "a", "target": "value", "op": "<", "value_base64": "*"});
        assert!(error_of(malformed).contains("invalid base64"));
    }

    #[test]
    fn absence_has_two_spellings() {
        let absent = Ok(TxnCompare::Exists { key: "a".to_owned(), exists: false });
        assert_eq!(compare(json!({"key": "a", "target": "exists", "op": "=", "value": false})), absent);
        assert_eq!(compare(json!({"key": "a", "target": "exists", "op": "!=", "value": true})), absent);
        let message = error_of(json!({"key": "a", "target": "exists", "op": "<", "value": true}));
        assert_eq!(message, "`op` must be `=` or `!=` for target `exists`");
    }

    #[test]
    fn unknown_and_incomplete_operations_are_rejected() {
        let op = |json: Value| serde_json::from_value::<TxnOp>(json).map_err(|error| error.to_string());
        assert!(op(json!({"move": {"key": "a"}})).unwrap_err().contains("unknown variant `move`"));
        assert!(op(json!({"put": {"key": "a"}})).unwrap_err().contains("missing field `value`"));
        assert!(op(json!({"get": {"key": "a", "at": 1}})).unwrap_err().contains("unknown field `at`"));
        assert!(op(json!({"delete": {}})).unwrap_err().contains("missing field `key`"));
        assert_eq!(op(json!({"get": {"key": "a"}})).unwrap().key(), "a");
    }

    #[test]
    fn operators_relate_the_item_to_the_given_value() {
        let relations = |op: CompareOp| [1.cmp(&2), 2.cmp(&2), 3.cmp(&2)].map(|ordering| op.holds(ordering));
        assert_eq!(relations(CompareOp::Equal), [false, true, false]);
        assert_eq!(relations(CompareOp::NotEqual), [true, false, true]);
        assert_eq!(relations(CompareOp::Less), [true, false, false]);
        assert_eq!(relations(CompareOp::Greater), [false, false, true]);
    }
}
