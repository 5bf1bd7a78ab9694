//! Raises the cluster level to `spec.level`, and reports when a higher one is available.

use holdfast_api::ErrorCode;
use holdfast_api::client::Client;
use holdfast_crds::HoldfastClusterStatus;
use jiff::Timestamp;

use crate::cluster::plan::{Blocked, Guard};
use crate::condition::{ConditionStatus, ConditionValue, set_condition};

const LEVEL_AVAILABLE: &str = "LevelAvailable";

/// Has the leader raise the level, which checks the members. Returns the guard if that fails.
pub(super) async fn raise(level: u32, leader: &Client) -> Option<Blocked> {
    let error = Box::pin(leader.raise_cluster_level(level)).await.err()?;
    let is_unsupported = error.code() == Some(ErrorCode::NotCaughtUp);
    let guard = if is_unsupported { Guard::ImageTooOld } else { Guard::InFlight };
    Some(Blocked { guard, reason: format!("the members do not accept spec.level: {error}") })
}

/// Sets or removes the condition about an upgrade that is not finalized.
pub(super) fn report(status: &mut HoldfastClusterStatus, now: Timestamp) {
    // `None`, for a member that did not respond, is the lowest value.
    let lowest = status.members.iter().map(|member| member.supported_level).min().flatten();
    let Some(level) = lowest.filter(|lowest| status.level.is_some_and(|level| level < *lowest)) else {
        return status.conditions.retain(|condition| condition.type_ != LEVEL_AVAILABLE);
    };
    let message =
        format!("every member supports cluster level {level}; set spec.level once you need no way back");
    let value =
        ConditionValue { status: ConditionStatus::True, reason: "UpgradeNotFinalized".into(), message };
    set_condition(&mut status.conditions, LEVEL_AVAILABLE, value, status.observed_generation, now);
}

#[cfg(test)]
mod tests {
    use holdfast_crds::HoldfastClusterStatus;
    use jiff::Timestamp;
    use serde_json::json;

    #[test]
    fn a_level_is_available_while_every_member_supports_a_higher_one() {
        let mut status = HoldfastClusterStatus { level: Some(5), ..HoldfastClusterStatus::default() };
        for (levels, conditions) in
            [([Some(6), Some(6)], 1), ([Some(6), None], 0), ([Some(7), Some(6)], 1), ([Some(6), Some(5)], 0)]
        {
            let since = Timestamp::UNIX_EPOCH;
            let member = |level| json!({ "name": "prod-0", "slot": 0, "role": "voter", "state": "Alive", "since": since, "reason": "", "supportedLevel": level });
            status.members = serde_json::from_value(json!(levels.map(member))).unwrap();
            super::report(&mut status, since);
            assert_eq!(status.conditions.len(), conditions, "{levels:?}");
            assert!(status.conditions.iter().all(|condition| condition.message.contains("level 6;")));
        }
    }
}
