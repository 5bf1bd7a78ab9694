//! Releases of config: the commands on them, their delivery, and their status. The crate `rollout` decides who gets which.

mod delivery;
mod draft;
mod queries;
mod reports;
mod status;

use holdfast_api::releases as api;
use holdfast_core::access::Actor;
use holdfast_core::domain::{
    Author, Cohort, Command, HistoryCommand, Release, ReleaseAction, ReleaseCommand, ReplayKey,
    RolloutAction, RolloutOptions, Success,
};
use holdfast_core::{LogTime, NamespaceName, Revision};
use holdfast_rollout::{Gate, Places};

pub use self::delivery::{Delivery, REPORT_WAIT_MS_MAX};
pub use self::draft::{ConfigState, merge_layers};
pub use self::queries::{GetRelease, ListReleases};
pub(super) use self::reports::{RecordReport, RecordReportWithoutVote};
pub use self::status::GetReleaseStatus;
use super::request::AccessRequest;
use super::write::Propose;
use super::{Caller, ReadMode, Result, Revised, Service, ServiceError};

/// The settings of a new rollout besides its steps and its pause.
#[derive(Debug, Clone, Copy, Default)]
pub struct RolloutSettings {
    /// The time that each step may take.
    pub deadline_ms: Option<u64>,
    pub options: RolloutOptions,
    /// Whether it starts although none of its consumers has a vote.
    pub is_forced: bool,
}

impl Service {
    /// Lets a manual rollout go on after a step that has passed, and returns its release.
    pub async fn continue_rollout(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        prefix: String,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<api::Release>> {
        self.require(
            caller,
            AccessRequest::Prefix(&namespace, holdfast_core::access::Resource::Keys, &prefix),
        )
        .await?;
        self.reach(self.confirmed_revision(caller).await?).await?;
        let (releases, progress) = self.raft.read(|view| {
            Ok((view.releases(&namespace, &prefix)?, view.rollout_progress(&namespace, &prefix)?))
        })?;
        let mut places = Places::from(&progress.unwrap_or_default().cohort);
        let has_passed =
            releases.rollout.is_some_and(|it| it.begun == places.step) && places.gate == Gate::Passed;
        // A command that is bound to fail is still proposed, so that the retry of one that has succeeded gets its first result.
        let seen = if has_passed { releases.revision } else { Revision::ZERO };
        places.gate = Gate::Continued;
        let cohort = Cohort::from(&places);
        let command = ReleaseCommand { namespace, prefix, action: ReleaseAction::SetCohort { seen, cohort } };
        self.change_releases(caller, command, RolloutSettings::default(), replay).await
    }

    /// Creates, deletes or rolls out a release, and returns it.
    pub async fn change_releases(
        &self,
        caller: &Caller,
        mut command: ReleaseCommand,
        RolloutSettings { deadline_ms, options, is_forced }: RolloutSettings,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<api::Release>> {
        let subject = (caller.requester().actor != Actor::Anonymous).then(|| caller.requester().to_string());
        if let ReleaseAction::Create(release) = &mut command.action {
            release.caller.clone_from(&subject);
        }

        let proposal = |command| Propose::new(Command::History(HistoryCommand::Release(command)), replay);
        let plain = proposal(command.clone());
        let audited = self.authorize(caller, AccessRequest::Write(&plain.command)).await?;

        let written = async {
            if let Some(action) = command.action.rollout().cloned() {
                if matches!(action, RolloutAction::Start { .. })
                    && !is_forced
                    && caller.requester().is_enforced
                {
                    Box::pin(self.check_voters(caller, &command, replay)).await?;
                }
                let author = subject.map(|subject| Author {
                    subject,
                    name: caller.authenticated.name.as_deref().map(str::to_owned),
                });
                command.action = if options != RolloutOptions::default() {
                    ReleaseAction::WithOptions { action, author, deadline_ms, options }
                } else {
                    ReleaseAction::Recorded { action, author, deadline_ms }
                };
                return self.on_leader(caller, &proposal(command)).await;
            }
            self.on_leader(caller, &plain).await
        };

        let result = written.await.and_then(|Revised { value, revision }| {
            let Success::Release(release) = value else { return Err(ServiceError::unexpected(&value)) };
            Ok(Revised { value: release_view(&release, self.raft.applied().time), revision })
        });
        audited.finish_release(result)
    }

    /// Refuses a rollout that would reach its consumers untested.
    async fn check_voters(
        &self,
        caller: &Caller,
        command: &ReleaseCommand,
        replay: Option<ReplayKey>,
    ) -> Result<()> {
        let ReleaseCommand { namespace, prefix, .. } = command;
        let status = self
            .read(caller, ReadMode::Linearizable, GetReleaseStatus(namespace.clone(), prefix.clone()))
            .await;
        caller.permit.end_scan();
        let status = status?.value.0;
        let has_voter = status.consumers.iter().any(|it| !it.follows_keys && !it.lacks_vote && !it.once);
        if has_voter || (status.complete && !status.lacks_voter()) {
            return Ok(());
        }
        if let Some(replay) = replay {
            // Apply returns the first result to a retry.
            self.catch_up(caller).await?;
            if self.raft.read(|view| view.has_replay(&replay))? {
                return Ok(());
            }
        }
        if !status.complete {
            return Err(ServiceError::no_leader(
                "the leader is new, and no consumer with the right `report` has reached it yet; nothing was changed; repeat \
                 this in 20 s, or force the rollout",
            ));
        }
        Err(ServiceError::NeedsChoice(format!(
            "no consumer that follows the releases of {prefix:?} has the right `report`, so none would test this one; grant \
             it to them, or force the rollout"
        )))
    }
}

fn release_view(release: &Release, now: LogTime) -> api::Release {
    let Release { name, revision, time, prefixes, message, caller, keys, .. } = release.clone();
    let mut view = api::Release::default();
    view.name = name;
    view.prefixes = prefixes;
    view.message = message;
    view.caller = caller;
    view.revision = revision.as_u64();
    view.age_ms = now.ms_since(time);
    view.keys = keys;
    view
}
