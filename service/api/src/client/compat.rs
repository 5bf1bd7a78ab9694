//! Decodes responses of a server that is newer than this client.
//!
//! The enums of this crate are exhaustive and cannot gain an `Unknown` variant, and their `Deserialize` is
//! strict because the server uses it for requests. So a body that fails to decode is rewritten as JSON and
//! decoded again: each unknown enum value becomes the known value that promises the least, and list entries
//! of an unknown kind are dropped. A body that is malformed in any other way remains an error.
//!
//! Some values have no safe substitute and remain errors too: the state of a claim or lock set, which must be
//! read neither as held nor as ended, and the entries of a transaction result or key history, whose positions
//! have a meaning.

use std::{fmt, sync::Arc};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use crate::{
    Applied,
    claims::{ClaimMode, ContestKind, EndReason},
    cluster::{AccessPolicy, DiskRoom, Health, MemberRole, Phase},
    error::StuckView,
    gossip::{NodeStatus, RaftRole},
    sessions::LiveState,
};

/// The fields that contain objects with enums. Other fields, such as `labels`, may hold user data.
const NESTED: [&str; 11] = [
    "changes", "disk", "holders", "items", "leader", "lock", "members", "nodes", "queue", "record", "session",
];

type UnknownCallback = dyn Fn(&str, &str) + Send + Sync;

/// Decodes response bodies and event data, and reports the unknown values in them to a callback.
#[derive(Clone, Default)]
pub(crate) struct ResponseDecoder(pub(crate) Option<Arc<UnknownCallback>>);

impl fmt::Debug for ResponseDecoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ResponseDecoder")
    }
}

impl ResponseDecoder {
    /// Decodes a response body.
    pub(crate) fn decode<T: DeserializeOwned>(&self, json: &[u8]) -> serde_json::Result<T> {
        self.decode_event(json, &[])
    }

    /// Decodes the data of an event, without the changes whose `op` is not in `ops`.
    pub(crate) fn decode_event<T: DeserializeOwned>(
        &self,
        json: &[u8],
        ops: &[&str],
    ) -> serde_json::Result<T> {
        serde_json::from_slice(json).or_else(|error| {
            let Ok(mut body) = serde_json::from_slice::<Value>(json) else { return Err(error) };
            if let Some(Value::Array(changes)) = body.get_mut("changes") {
                changes.retain(|change| self.is_known_change(change, ops));
            }
            self.rewrite("", &mut body);
            serde_json::from_value(body)
        })
    }

    /// Reports that `field` has a value that this client does not know.
    pub(crate) fn report(&self, field: &str, value: &str) {
        if let Some(callback) = &self.0 {
            callback(field, value);
        }
    }

    /// Rewrites `value`, which is in the field `parent`, or is the whole body if that is empty.
    fn rewrite(&self, parent: &str, value: &mut Value) {
        if let Value::Array(entries) = value {
            return entries.iter_mut().for_each(|entry| self.rewrite(parent, entry));
        }
        let Value::Object(object) = value else { return };
        match parent {
            "" => self.rewrite_top_level(object),
            "members" => {
                // An observer is not counted toward a quorum and is not promoted.
                self.substitute(object, "role", Some(MemberRole::Observer));
                // Neither healthy nor a reason to replace the member.
                self.substitute(object, "health", Some(Health::Lagging));
            }
            "disk" => self.substitute(object, "room", Some(DiskRoom::Reserve)),
            "nodes" => self.substitute(object, "status", Some(NodeStatus::Suspect)),
            "record" => self.substitute(object, "role", Some(RaftRole::Idle)),
            "changes" => self.substitute(object, "reason", Some(EndReason::Expired)),
            _ => {}
        }
        self.substitute(object, "mode", Some(ClaimMode::Exclusive));
        if let Some(Value::Array(claims)) = object.get_mut("claims") {
            // A lock guard treats a claim that is not listed as lost.
            claims.retain(|claim| {
                self.has_known_kind(claim) && self.is_known::<LiveState>("state", claim.get("state"))
            });
        }
        for field in NESTED {
            if let Some(nested) = object.get_mut(field) {
                self.rewrite(field, nested);
            }
        }
    }

    fn rewrite_top_level(&self, body: &mut Map<String, Value>) {
        // Neither serving, nor free to be bootstrapped, nor removed.
        self.substitute(body, "phase", Some(Phase::Synchronizing));
        self.substitute(body, "policy", Some(AccessPolicy::Open));
        self.substitute(body, "applied", Some(Applied::Unknown));
        // An ended claim has a state and needs a reason. In a problem document, the reason is optional.
        let state = body.get("state");
        let reason =
            state.map(|state| if state == "released" { EndReason::Released } else { EndReason::Expired });
        self.substitute(body, "reason", reason);
        if body.get("stuck").is_some_and(|stuck| !decodes::<Vec<StuckView>>(stuck)) {
            body.remove("stuck");
        }
        if let Some(Value::Array(results)) = body.get_mut("results") {
            // serde requires the tag to be the only field of a transaction result.
            for result in results.iter_mut().filter_map(Value::as_object_mut) {
                result.retain(|field, _| matches!(field.as_str(), "put" | "delete" | "get"));
            }
        }
    }

    /// Replaces the value of `field` if it names no variant of `E`.
    fn substitute<E>(&self, object: &mut Map<String, Value>, field: &str, substitute: Option<E>)
    where
        E: Serialize + DeserializeOwned,
    {
        if !self.is_known::<E>(field, object.get(field)) {
            object.insert(field.to_owned(), serde_json::json!(substitute));
        }
    }

    /// Returns false for a string that names no variant of `E`. Any other defect is left to the decoding.
    fn is_known<E: DeserializeOwned>(&self, field: &str, value: Option<&Value>) -> bool {
        let Some(unknown) = value.filter(|value| !decodes::<E>(value)).and_then(Value::as_str) else {
            return true;
        };
        self.report(field, unknown);
        false
    }

    fn is_known_change(&self, change: &Value, ops: &[&str]) -> bool {
        match change["op"].as_str() {
            Some(op) if !ops.contains(&op) => {
                self.report("op", op);
                false
            }
            Some(_) | None => self.has_known_kind(change),
        }
    }

    /// Returns false for an entry that names a claim on something other than a lock or an election.
    fn has_known_kind(&self, entry: &Value) -> bool {
        let (Some(_), Some(claim)) = (entry.get("namespace"), entry["claim"].as_str()) else { return true };
        let is_known = ContestKind::ALL.iter().any(|kind| entry.get(kind.as_str()).is_some());
        if !is_known {
            self.report("claim", claim);
        }
        is_known
    }
}

fn decodes<T: DeserializeOwned>(value: &Value) -> bool {
    T::deserialize(value).is_ok()
}
