//! The state of a rollout. The leader, which knows the consumers, proposes each step and the withdrawal.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::config_release::{ReleaseRejection, Releases};
use super::rollout_record::Cohort;
use crate::Revision;

/// The consumers that a step adds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutStep {
    /// This share of all consumers, in the order of their ranks.
    Percent(u8),
    /// Those that have all these labels.
    Labels(BTreeMap<String, String>),
}

/// A rollout in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    pub release: Revision,
    /// The last one is 100 percent.
    pub steps: Vec<RolloutStep>,
    /// The time for which the consumers of each step must run the release.
    pub pause_ms: u64,
    /// The number of steps that have begun.
    pub begun: usize,
    /// The highest rank that they include.
    pub rank: Option<u64>,
}

/// The end of a rollout that was aborted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    pub release: String,
    pub reason: String,
}

/// A change of the releases that consumers get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutAction {
    /// Starts a rollout, by default of the newest release.
    Start { release: Option<String>, steps: Vec<RolloutStep>, pause_ms: u64 },
    /// Begins the next step, or ends the last one, if nothing changed after `seen`.
    Advance { seen: Revision, rank: Option<u64> },
    /// Makes the rollout's release the current one.
    Promote,
    /// Returns all consumers to the current release, if nothing changed after `seen`.
    Abort { seen: Option<Revision>, reason: String },
    /// Makes a release the current one at once, by default the one before it.
    Rollback { release: Option<String> },
}

impl Rollout {
    /// Returns whether it has reached a consumer. The rank is a hash of the consumer's name.
    #[must_use]
    pub fn includes(&self, cohort: &Cohort, rank: u64, labels: &BTreeMap<String, String>) -> bool {
        self.steps.iter().take(self.begun).any(|step| self.selects(step, cohort, rank, labels))
    }

    /// Returns whether one of its steps selects a consumer.
    #[must_use]
    pub fn selects(
        &self,
        step: &RolloutStep,
        cohort: &Cohort,
        rank: u64,
        labels: &BTreeMap<String, String>,
    ) -> bool {
        match step {
            RolloutStep::Percent(100..) => true,
            RolloutStep::Percent(_) => {
                Some(rank) <= self.rank.max(cohort.rank_max) || cohort.ranks.contains(&rank)
            }
            RolloutStep::Labels(wanted) => wanted.iter().all(|(name, value)| labels.get(name) == Some(value)),
        }
    }
}

impl std::fmt::Display for RolloutStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Percent(percent) => write!(f, "{percent}%"),
            Self::Labels(labels) => {
                let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
                f.write_str(&pairs.join(","))
            }
        }
    }
}

impl Releases {
    /// Applies an action, and returns the release that it concerns. After a rejection, `self` must be discarded.
    pub(super) fn change_rollout(&mut self, action: &RolloutAction) -> Result<Revision, ReleaseRejection> {
        use RolloutAction::{Abort, Advance, Promote, Rollback, Start};
        self.withdrawal = None;
        Ok(match (action, self.rollout.take()) {
            (Start { .. } | Rollback { .. }, Some(_)) => return Err(ReleaseRejection::RolloutInProgress),
            (Advance { .. } | Promote | Abort { .. }, None) => return Err(ReleaseRejection::NoRollout),
            (Advance { seen, .. } | Abort { seen: Some(seen), .. }, _) if *seen != self.revision => {
                return Err(ReleaseRejection::NoRollout);
            }
            (Start { release, steps, pause_ms }, None) => {
                let release = self.named(release.as_deref())?.revision;
                let all = RolloutStep::Percent(100);
                let steps: Vec<_> =
                    steps.iter().take_while(|step| **step != all).chain([&all]).cloned().collect();
                if self.current.map_or(steps.len() == 1, |current| current == release) {
                    // There is nothing to go back to.
                    self.current = Some(release);
                } else {
                    // A partial percentage cannot begin before the leader has chosen its consumers.
                    let begun = usize::from(!matches!(steps[0], RolloutStep::Percent(..100)));
                    self.rollout = Some(Rollout { release, steps, pause_ms: *pause_ms, begun, rank: None });
                }
                release
            }
            // The rank only grows, so that no step takes the release away from a consumer.
            (Advance { rank, .. }, Some(old)) if old.begun < old.steps.len() => {
                self.rollout
                    .insert(Rollout { begun: old.begun + 1, rank: old.rank.max(*rank), ..old })
                    .release
            }
            (Advance { .. } | Promote, Some(Rollout { release, .. })) => {
                let replaced = self.current.replace(release);
                self.kept
                    .iter_mut()
                    .filter(|kept| kept.revision == release)
                    .for_each(|kept| kept.replaced = replaced);
                release
            }
            (Abort { reason, .. }, Some(Rollout { release, .. })) => {
                self.withdrawal = self
                    .get(release)
                    .map(|release| Withdrawal { release: release.name.clone(), reason: reason.clone() });
                release
            }
            (Rollback { release: None }, None) => {
                *self.current.insert(self.previous().ok_or(ReleaseRejection::NoPrevious)?)
            }
            (Rollback { release }, None) => *self.current.insert(self.named(release.as_deref())?.revision),
        })
    }
}
