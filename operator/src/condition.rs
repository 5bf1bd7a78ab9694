//! Updates the conditions in the status of a resource.

use std::borrow::Cow;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConditionStatus {
    True,
    False,
    Unknown,
}

/// The status, reason and message of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConditionValue {
    pub(crate) status: ConditionStatus,
    pub(crate) reason: Cow<'static, str>,
    pub(crate) message: String,
}

/// Sets a condition. Its transition time changes only when its status does.
pub(crate) fn set_condition(
    conditions: &mut Vec<Condition>,
    type_: &str,
    value: ConditionValue,
    generation: Option<i64>,
    now: Timestamp,
) {
    let ConditionValue { status, reason, message } = value;
    let status = match status {
        ConditionStatus::True => "True",
        ConditionStatus::False => "False",
        ConditionStatus::Unknown => "Unknown",
    };
    let earlier = conditions.iter().position(|condition| condition.type_ == type_);
    let since = earlier.map(|at| &conditions[at]).filter(|condition| condition.status == status);
    let condition = Condition {
        last_transition_time: since.map_or(Time(now), |condition| condition.last_transition_time.clone()),
        message,
        observed_generation: generation,
        reason: reason.into_owned(),
        status: status.to_owned(),
        type_: type_.to_owned(),
    };
    match earlier {
        Some(at) => conditions[at] = condition,
        None => conditions.push(condition),
    }
}

/// Sets the condition `Stalled`, by which Helm and Flux stop waiting, to the reason and message of `cause`. Removes it
/// if there is no cause.
pub(crate) fn set_stalled(
    conditions: &mut Vec<Condition>,
    cause: Option<ConditionValue>,
    generation: Option<i64>,
    now: Timestamp,
) {
    match cause {
        Some(cause) => set_condition(
            conditions,
            "Stalled",
            ConditionValue { status: ConditionStatus::True, ..cause },
            generation,
            now,
        ),
        None => conditions.retain(|condition| condition.type_ != "Stalled"),
    }
}

/// Returns the reason of a condition.
pub(crate) fn reason_of<'c>(conditions: &'c [Condition], type_: &str) -> Option<&'c str> {
    conditions.iter().find(|condition| condition.type_ == type_).map(|condition| condition.reason.as_str())
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::{ConditionStatus, ConditionValue, reason_of, set_condition};

    #[test]
    fn a_condition_keeps_its_time_while_its_status_stays() {
        let at = |seconds| Timestamp::from_second(seconds).unwrap();
        let mut conditions = Vec::new();
        let mut set = |status, reason: &'static str, seconds| {
            let value = ConditionValue { status, reason: reason.into(), message: String::new() };
            set_condition(&mut conditions, "Synced", value, Some(seconds), at(seconds));
            let [condition] = &conditions[..] else { panic!("one condition a type") };
            (condition.last_transition_time.0, condition.observed_generation, condition.reason.clone())
        };
        assert_eq!(set(ConditionStatus::False, "Conflict", 1), (at(1), Some(1), "Conflict".to_owned()));
        assert_eq!(set(ConditionStatus::False, "Drifted", 2), (at(1), Some(2), "Drifted".to_owned()));
        assert_eq!(set(ConditionStatus::True, "Synced", 3), (at(3), Some(3), "Synced".to_owned()));
        assert_eq!(reason_of(&conditions, "Synced"), Some("Synced"));
        assert_eq!(reason_of(&conditions, "Ready"), None);
    }
}
