//! Releases of config: the commands on them, their delivery, and the rollouts that the leader drives.
//!
//! ```text
//!   consumer ── report ──▶ any node ── forwards it ──▶ leader: `consumers`, in memory ──▶ `driver`, `decision`
//!       ▲                     │ `delivery` waits                                            │ advance, abort
//!       └───── release ───────┴──────────────────── replicated state ◀──────────────────────┘
//! ```

mod consumer;
mod consumers;
mod decision;
#[cfg(test)]
mod decision_test;
mod delivery;
mod draft;
mod driver;
mod queries;
mod status;

use holdfast_api::releases as api;
use holdfast_core::access::Actor;
use holdfast_core::domain::{
    Author, Command, HistoryCommand, Level, Release, ReleaseAction, ReleaseCommand, ReplayKey, Success,
};
use holdfast_core::{LogTime, NamespaceName};

pub(crate) use self::consumers::Consumers;
pub(super) use self::consumers::RecordReport;
pub(crate) use self::delivery::ConfigReleaseWaiters;
pub use self::delivery::{Delivery, REPORT_WAIT_MS_MAX};
pub use self::draft::{ConfigState, merge_layers};
pub use self::queries::{GetRelease, ListReleases};
pub use self::status::GetReleaseStatus;
use super::request::AccessRequest;
use super::write::Propose;
use super::{Caller, Result, Revised, Service, ServiceError};

/// The prefix that releases and consumers belong to.
type PrefixId = (NamespaceName, String);

/// Returns the pause of a rollout that names none. Without steps, all consumers have the release at once, so it is short.
pub const fn default_pause_ms(has_steps: bool) -> u64 {
    if has_steps { 60_000 } else { 5_000 }
}

impl Service {
    /// Creates, deletes or rolls out a release, and returns it. `deadline_ms` is that of each step of a new rollout.
    pub async fn change_releases(
        &self,
        caller: &Caller,
        mut command: ReleaseCommand,
        deadline_ms: Option<u64>,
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
            // The plain command has no deadline, so a request with one must fail below level 5.
            if let Some(action) = command.action.rollout().cloned()
                && (self.raft.cluster_level() >= Level::HOLDS || deadline_ms.is_some())
            {
                let author = subject.map(|subject| Author {
                    subject,
                    name: caller.authenticated.name.as_deref().map(str::to_owned),
                });
                command.action = ReleaseAction::Recorded { action, author, deadline_ms };
                return self.write_on_leader(caller, &proposal(command)).await;
            }
            self.write_on_leader(caller, &plain).await
        };

        let result = written.await.and_then(|Revised { value, revision }| {
            let Success::Release(release) = value else { return Err(ServiceError::unexpected(&value)) };
            Ok(Revised { value: release_view(&release, self.raft.applied().time), revision })
        });
        audited.finish_release(result)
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
