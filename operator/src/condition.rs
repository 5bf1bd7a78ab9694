//! Updates the conditions in the status of a resource.

use std::borrow::Cow;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// Whether what a condition is about is so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Truth {
    /// It is.
    True,
    /// It is not.
    False,
    /// Nobody could say.
    Unknown,
}

/// What a condition says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Said {
    pub(crate) truth: Truth,
    pub(crate) reason: Cow<'static, str>,
    pub(crate) message: String,
}

/// Sets a condition. The time since when it has been so moves only when its status does.
pub(crate) fn say(
    conditions: &mut Vec<Condition>,
    type_: &str,
    said: Said,
    generation: Option<i64>,
    now: Timestamp,
) {
    let Said { truth, reason, message } = said;
    let status = match truth {
        Truth::True => "True",
        Truth::False => "False",
        Truth::Unknown => "Unknown",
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
pub(crate) fn say_stalled(
    conditions: &mut Vec<Condition>,
    cause: Option<Said>,
    generation: Option<i64>,
    now: Timestamp,
) {
    match cause {
        Some(cause) => say(conditions, "Stalled", Said { truth: Truth::True, ..cause }, generation, now),
        None => conditions.retain(|condition| condition.type_ != "Stalled"),
    }
}

/// The reason of a condition.
pub(crate) fn reason<'c>(conditions: &'c [Condition], type_: &str) -> Option<&'c str> {
    conditions.iter().find(|condition| condition.type_ == type_).map(|condition| condition.reason.as_str())
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::{Said, Truth, reason, say};

    #[test]
    fn a_condition_keeps_its_time_while_its_status_stays() {
        let at = |seconds| Timestamp::from_second(seconds).unwrap();
        let mut conditions = Vec::new();
        let mut tell = |truth, reason: &'static str, seconds| {
            let said = Said { truth, reason: reason.into(), message: String::new() };
            say(&mut conditions, "Synced", said, Some(seconds), at(seconds));
            let [condition] = &conditions[..] else { panic!("one condition a type") };
            (condition.last_transition_time.0, condition.observed_generation, condition.reason.clone())
        };
        assert_eq!(tell(Truth::False, "Conflict", 1), (at(1), Some(1), "Conflict".to_owned()));
        assert_eq!(tell(Truth::False, "Drifted", 2), (at(1), Some(2), "Drifted".to_owned()));
        assert_eq!(tell(Truth::True, "Synced", 3), (at(3), Some(3), "Synced".to_owned()));
        assert_eq!(reason(&conditions, "Synced"), Some("Synced"));
        assert_eq!(reason(&conditions, "Ready"), None);
    }
}
