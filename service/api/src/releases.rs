//! Releases of config, their rollouts, and the reports of the programs that consume config.
//!
//! A release and a consumer have one or more prefixes, of which a later one overrides an earlier one. Both belong to their last
//! prefix.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::ConfigItem;

/// The label with which the last report of `holdfast config exec` says that its program has exited with 0.
pub const LABEL_EXIT_CODE: &str = "holdfast.dev/exit-code";

/// A request for a release of the current keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseRequest {
    /// The prefixes, each ending with `/`. The release belongs to the last one.
    pub prefixes: Vec<String>,
    /// Name of the release. The default is `v` and its number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Description of the release.
    #[serde(default)]
    pub message: String,
    /// Changes how many of the newest releases of the prefix are kept. That is 10 at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<u64>,
}

/// A named, immutable copy of the keys under some prefixes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Release {
    /// Name of the release.
    pub name: String,
    /// Revision that created it.
    pub revision: u64,
    /// Its prefixes. A later one overrides an earlier one.
    pub prefixes: Vec<String>,
    /// Description of the release.
    pub message: String,
    /// Subject that created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// Time since it was created.
    pub age_ms: u64,
    /// Number of its keys.
    pub keys: u64,
    /// Its keys with their values, where one release is read or delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub items: Option<Vec<ConfigItem>>,
}

/// The consumers that a step of a rollout adds: either `percent` or `labels`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RolloutStep {
    /// Share of all consumers. A hash of their names decides which.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u64>,
    /// Labels that a consumer must all have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
}

/// A change of the releases that consumers get.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RolloutAction {
    /// Starts a rollout, by default of the newest release.
    #[default]
    Start,
    /// Gives the rollout's release to all consumers, and ends the rollout.
    Promote,
    /// Ends the rollout, and returns its consumers to the current release.
    Abort,
    /// Gives a release to all consumers at once, by default the one before the current one.
    Rollback,
    /// Lets a manual rollout go on after a step that has passed.
    Continue,
}

/// A request to start or end a rollout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RolloutRequest {
    /// Prefix that the releases belong to.
    pub prefix: String,
    /// The change to make.
    #[serde(default)]
    pub action: RolloutAction,
    /// For `start` and `rollback`: name of the release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// For `start`: the steps before the last one, which reaches all consumers.
    #[serde(default)]
    pub steps: Vec<RolloutStep>,
    /// For `start`: time for which the consumers of each step must run the release. The default is one minute with `steps`, and
    /// 5 s without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
    /// For `start`: time after which a step that has not passed withdraws the release. It must exceed the pause.
    /// The default is three pauses and ten minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// For `start`: share of a step's consumers that may fail or be missing, rounded down. The default is 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance_percent: Option<u64>,
    /// For `start`: each step that has passed waits for the action `continue` while it stays healthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub manual: bool,
    /// For `start`: start although the prefix has consumers of releases, and none of them has the right `report`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The start or the end of a rollout, or a rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RolloutEvent {
    /// Name of the release.
    pub release: String,
    /// `started`, `completed`, `promoted`, `withdrawn`, or `restored` for a rollback to this release.
    pub event: String,
    /// Time since the event.
    pub age_ms: u64,
    /// Subject that caused it. Absent for a decision of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// Name of that person at the identity provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller_name: Option<String>,
    /// Reason for a withdrawal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A rollout in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Rollout {
    /// Name of its release.
    pub release: String,
    /// Its steps, such as `canary=true` or `100%`.
    pub steps: Vec<String>,
    /// Number of steps that have begun.
    pub begun: usize,
    /// Time for which the consumers of each step must run the release.
    pub pause_ms: u64,
    /// Time until the release is withdrawn, unless this step passes. Absent in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_in_ms: Option<u64>,
    /// Human-readable description of what it waits for. Absent in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// Whether this step has passed, and waits for the action `continue`. Absent in a list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_continue: bool,
}

/// The releases of a prefix, and its consumers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReleaseStatus {
    /// Prefix that the releases belong to.
    pub prefix: String,
    /// The releases, the newest first. A list has only the newest.
    pub releases: Vec<Release>,
    /// Release of every consumer that the rollout has not reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// The rollout in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Release of the last rollout, if that was aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawn: Option<String>,
    /// Reason why it was aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawn_because: Option<String>,
    /// The consumers: first those that failed, then those that are behind. Empty in a list.
    pub consumers: Vec<Consumer>,
    /// False while consumers may be missing, as in a list or shortly after a change of leader.
    pub complete: bool,
    /// The last rollouts and rollbacks, the newest event first. It is absent in a list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<RolloutEvent>,
}

/// The prefixes of a namespace that have releases.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReleaseList {
    /// Those that the caller may read, sorted by prefix.
    pub items: Vec<ReleaseStatus>,
}

/// A program that uses the config of a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Consumer {
    /// Name that it reports.
    pub name: String,
    /// Labels that it reports.
    pub labels: BTreeMap<String, String>,
    /// Release that it has applied. Absent if it follows the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// Revision that it has applied, or 0.
    pub revision: u64,
    /// Whether it has applied the config that it should have.
    pub up_to_date: bool,
    /// Whether it could not apply the config that it received last.
    pub failed: bool,
    /// Whether it has read the config only once, so that nothing waits for it.
    pub once: bool,
    /// Whether it follows the keys instead of releases.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_keys: bool,
    /// Whether it follows releases without the right `report`, so that no rollout counts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_vote: bool,
    /// Its last error, which may be an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The state of a consumer. It is forgotten unless it is repeated every 10 s.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ConsumerReport {
    /// Random id of this instance.
    pub id: String,
    /// Grows with each change of the report, so that a delayed one is ignored.
    #[serde(default)]
    pub sequence: u64,
    /// Its prefixes, each ending with `/`. With `released`, only the last one counts.
    pub prefixes: Vec<String>,
    /// Its name, which should stay the same across restarts.
    pub name: String,
    /// Labels by which a rollout can select it.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Whether it follows releases instead of the keys.
    #[serde(default)]
    pub released: bool,
    /// Whether it reads the config only once.
    #[serde(default)]
    pub once: bool,
    /// Revision of the release or the keys that it received last, or 0.
    #[serde(default)]
    pub received: u64,
    /// Revision that it has applied, or 0. It is also 0 after a health check that has failed.
    #[serde(default)]
    pub applied: u64,
    /// Without `released`: the number of keys under each prefix at that revision, added up.
    #[serde(default)]
    pub keys: u64,
    /// Whether it could not apply `received`, which aborts a rollout of that release. If `applied` equals `received`, its health check keeps failing.
    #[serde(default)]
    pub failed: bool,
    /// Its last error. Each new one starts the pause of a rollout again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether it stops. Without this, the leader notices that after 20 s.
    #[serde(default)]
    pub leaving: bool,
    /// Returns the release from the state of this node, which needs no quorum, and records nothing.
    #[serde(default)]
    pub stale: bool,
    /// With `released`: the longest wait for another release than `received`.
    #[serde(default)]
    pub wait_ms: u64,
}

/// The release that a consumer should have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Assignment {
    /// Revision of the release, or 0 if there is none.
    pub revision: u64,
    /// The release with its keys, unless the consumer has received it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<Release>,
    /// Whether the release is still being rolled out. Until that ends, each report is evidence of health, and the release is no
    /// last good copy.
    pub provisional: bool,
}

impl std::str::FromStr for RolloutStep {
    type Err = String;

    /// Parses a share such as `20%`, or labels such as `zone=a,canary=true`.
    fn from_str(text: &str) -> Result<Self, String> {
        let label = |pair: &str| {
            let (key, value) = pair.split_once('=').filter(|(key, _)| !key.is_empty())?;
            Some((key.to_owned(), value.to_owned()))
        };
        let percent = text.strip_suffix('%').and_then(|number| number.parse().ok());
        let step = Self {
            percent: percent.filter(|percent| (1..=100).contains(percent)),
            labels: text.split(',').map(label).collect(),
        };
        if step == Self::default() {
            return Err("expected a share from 1% to 100%, or labels such as canary=true".to_owned());
        }
        Ok(step)
    }
}

impl ReleaseStatus {
    /// Says how many consumers have arrived, for people.
    #[must_use]
    pub fn summary(&self) -> String {
        let Some(Rollout { release, .. }) = &self.rollout else {
            let done = self.consumers.iter().filter(|it| it.up_to_date).count();
            return format!("{done} of {} up to date", self.consumers.len());
        };
        let done = self.consumers.iter().filter(|it| it.release.as_ref() == Some(release)).count();
        format!("{done} of {} run {release}", self.consumers.iter().filter(|it| !it.follows_keys).count())
    }

    /// Returns whether consumers follow the releases, and none of them has a vote in a rollout.
    #[must_use]
    pub fn lacks_voter(&self) -> bool {
        let followers = || self.consumers.iter().filter(|it| !it.follows_keys);
        // One that has read its config once and exited tests nothing.
        followers().any(|it| it.lacks_vote) && followers().all(|it| it.lacks_vote || it.once)
    }

    /// Returns the state of a consumer as words for people. Unlike [`Consumer::state`], it takes the rollout into account.
    #[must_use]
    pub fn state_of_consumer(&self, consumer: &Consumer) -> &'static str {
        let is_on_current = consumer.up_to_date && !consumer.follows_keys && consumer.release == self.current;
        if self.rollout.is_some() && is_on_current && !consumer.failed {
            "not reached"
        } else {
            consumer.state()
        }
    }

    /// Returns the use of a release as a word for people, if it has one.
    #[must_use]
    pub fn state_of(&self, name: &str) -> Option<&'static str> {
        let rolling = self.rollout.as_ref().map(|rollout| &*rollout.release);
        let uses = [
            (self.current.as_deref(), "current"),
            (rolling, "rolling out"),
            (self.withdrawn.as_deref(), "withdrawn"),
        ];
        uses.into_iter().find_map(|(of, state)| (of == Some(name)).then_some(state))
    }
}

impl Consumer {
    /// Names the release or the revision that it has applied, for people.
    #[must_use]
    pub fn applied(&self) -> String {
        self.release.clone().unwrap_or_else(|| {
            if self.revision == 0 { "nothing".to_owned() } else { format!("revision {}", self.revision) }
        })
    }

    /// Returns its state as a word for people.
    #[must_use]
    pub const fn state(&self) -> &'static str {
        match self {
            Self { failed: true, .. } => "failed",
            Self { up_to_date: true, .. } => "up to date",
            Self { once: true, .. } => "needs restart",
            _ => "pending",
        }
    }
}
