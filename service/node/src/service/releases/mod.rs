//! Releases of config: the commands on them, their delivery, and the rollouts that the leader drives.
//!
//! ```text
//!   consumer ── report ──▶ any node ── forwards it ──▶ leader: `consumers`, in memory ──▶ `driver`
//!       ▲                     │ `delivery` waits                                            │ advance, abort
//!       └───── release ───────┴──────────────────── replicated state ◀──────────────────────┘
//! ```

mod consumers;
mod delivery;
mod driver;
mod queries;

use holdfast_api::releases as api;
use holdfast_core::access::Actor;
use holdfast_core::domain::{
    Command, HistoryCommand, Release, ReleaseAction, ReleaseCommand, ReplayKey, Success,
};
use holdfast_core::{LogTime, NamespaceName};

pub(crate) use self::consumers::Consumers;
pub(super) use self::consumers::RecordReport;
pub use self::delivery::REPORT_WAIT_MS_MAX;
pub(crate) use self::delivery::ReleaseWaiters;
pub use self::queries::{GetRelease, GetReleaseStatus, ListReleases};
use super::write::Propose;
use super::{Caller, Result, Revised, Service, ServiceError};

/// The prefix that releases and consumers belong to.
type PrefixId = (NamespaceName, String);

impl Service {
    /// Creates, deletes or rolls out a release, and returns it.
    pub async fn change_releases(
        &self,
        caller: &Caller,
        mut command: ReleaseCommand,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<api::Release>> {
        if let ReleaseAction::Create(release) = &mut command.action {
            release.caller =
                (caller.requester().actor != Actor::Anonymous).then(|| caller.requester().to_string());
        }
        let Revised { value, revision } = self
            .write(caller, Propose::new(Command::History(HistoryCommand::Release(command)), replay))
            .await?;
        let Success::Release(release) = value else { return Err(ServiceError::unexpected(&value)) };
        Ok(Revised { value: release_view(&release, self.raft.applied().time), revision })
    }
}

fn release_view(release: &Release, now: LogTime) -> api::Release {
    let (Release { name, revision, time, prefixes, message, caller, keys, .. }, mut view) =
        (release.clone(), api::Release::default());
    (view.name, view.prefixes, view.message, view.caller) = (name, prefixes, message, caller);
    (view.revision, view.age_ms, view.keys) = (revision.as_u64(), now.ms_since(time), keys);
    view
}
