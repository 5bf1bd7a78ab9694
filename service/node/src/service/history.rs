//! The retention of the config history, and erasing from it.

use std::time::Duration;

use holdfast_core::NamespaceName;
use holdfast_core::domain::{
    Command, DueVersions, Erase, EraseCursor, Erased, HistoryCommand, Retention, RetentionRules, Success,
};
use holdfast_raft::Pacer;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::compaction::ENTRY_VERSIONS;
use super::read::StateAt;
use super::request::AccessRequest;
use super::write::Propose;
use super::{Caller, Query, Result, Revised, Service, ServiceError};

/// The time after which a request begins no further step of an erasure.
const ERASE_TIME: Duration = Duration::from_secs(1);

impl Service {
    /// Changes the retention of a namespace, or else of the cluster. `None` unsets all its settings.
    pub async fn set_retention(
        &self,
        caller: &Caller,
        namespace: Option<NamespaceName>,
        retention: Option<Retention>,
    ) -> Result<Revised<RetentionRules>> {
        if namespace.is_none() {
            self.require(caller, AccessRequest::admin("set-retention", "cluster")).await?;
        }
        let command = Command::History(HistoryCommand::SetRetention { namespace, retention });
        let Revised { value, revision } = self.write(caller, Propose::new(command, None)).await?;
        let Success::Retention(value) = value else { return Err(ServiceError::unexpected(&value)) };
        Ok(Revised { value, revision })
    }

    /// Returns the retention that [`Self::set_retention`] would set, and what it would delete. It needs the same rights.
    pub async fn preview_retention(
        &self,
        caller: &Caller,
        namespace: Option<NamespaceName>,
        changes: Retention,
    ) -> Result<Revised<(RetentionRules, DueVersions)>> {
        if namespace.is_none() {
            self.require(caller, AccessRequest::admin("set-retention", "cluster")).await?;
        }
        let command = Command::History(HistoryCommand::SetRetention {
            namespace: namespace.clone(),
            retention: Some(changes),
        });
        self.catch_up(caller).await?;
        self.require(caller, AccessRequest::Write(&command)).await?;
        let now = self.raft.current_time();
        self.scan_state(caller, move |state| {
            let namespace = namespace.as_ref();
            namespace.into_iter().try_for_each(|namespace| state.check_namespace(namespace))?;
            Ok((
                state.view.retention_after(namespace, namespace, changes)?,
                state.view.due_after(namespace, changes, now)?,
            ))
        })
        .await
    }

    /// Reads the state on a blocking thread.
    pub(super) async fn scan_state<T: Send + 'static>(
        &self,
        caller: &Caller,
        read: impl FnOnce(&StateAt<'_>) -> Result<T> + Send + 'static,
    ) -> Result<Revised<T>> {
        let this = self.shared()?;
        let found = caller.permit.scan(move || this.read_state(None, read)).await;
        caller.permit.end_scan();
        found?
    }

    /// Returns whether etcd's Compact is refused for lack of a setting, as far as this node has applied the log.
    pub fn lacks_compaction_mode(&self, namespace: Option<&NamespaceName>) -> Result<bool> {
        Ok(self.raft.read(|view| view.lacks_compaction_mode(namespace))?)
    }

    /// Rejects an erasure that would leave a value in a release.
    async fn check_erasable(&self, caller: &Caller, erase: Erase) -> Result<()> {
        self.catch_up(caller).await?;
        let raft = self.raft.clone();
        let checked = caller
            .permit
            .scan(move || raft.read(|view| view.check_erasable(&erase.namespace, &erase.span)))
            .await;
        caller.permit.end_scan();
        Ok(checked???)
    }

    /// Erases past values. If there are many, it returns early, with the position at which to continue.
    pub async fn erase(&self, caller: &Caller, erase: Erase) -> Result<Revised<Erased>> {
        let command = erase_command(&erase);
        let audited = self.authorize(caller, AccessRequest::Write(&command)).await?;
        audited.finish(Box::pin(self.erase_for_a_while(caller, erase, false)).await)
    }

    /// Returns what [`Self::erase`] would, and changes nothing. It needs the same rights.
    pub async fn preview_erase(&self, caller: &Caller, erase: Erase) -> Result<Revised<Erased>> {
        self.require(caller, AccessRequest::Write(&erase_command(&erase))).await?;
        Box::pin(self.erase_for_a_while(caller, erase, true)).await
    }

    /// Takes one step of an erasure. The size of an [`Erase`] entry is frozen, and too large beside clients or for a full disk. So
    /// trims delete all but the last part. It may delete `extra` more versions of the key at the cursor.
    async fn erase_step(
        &self,
        caller: &Caller,
        erase: &Erase,
        extra: u64,
        is_preview: bool,
    ) -> Result<Revised<Erased>> {
        let command = erase_command(erase);
        let plan = || {
            let wanted = erase.clone();
            self.scan_state(caller, move |state| {
                state.check_namespace(&wanted.namespace)?;
                Ok(state.view.next_to_erase(&wanted, (!is_preview).then_some(ENTRY_VERSIONS), extra)?)
            })
        };
        // Apply decides the last part, so an outdated state is good enough to recognize it.
        let last = if is_preview {
            None
        } else {
            plan().await.ok().filter(|planned| planned.value.0.next.is_none())
        };
        let Revised { value: (part, trim), revision } = match last {
            Some(last) => last,
            None => {
                // A trim is this node's own command, so the rights and the versions must be current here.
                self.catch_up(caller).await?;
                self.check(caller, &AccessRequest::Write(&command), false).await?;
                plan().await?
            }
        };
        if is_preview || (part.next.is_some() && part.versions == 0) {
            return Ok(Revised { value: part, revision });
        }
        if part.next.is_none() {
            let Revised { value, revision } = self.on_leader(caller, &Propose::new(command, None)).await?;
            let Success::Erased(value) = value else { return Err(ServiceError::unexpected(&value)) };
            return Ok(Revised { value, revision });
        }
        self.mark_overrides_of_deleted_keys(&erase.namespace).await?;
        let Revised { value: (versions, _), revision } = self.trim(&trim).await?;
        // A trim does nothing after a change of the retention. The same keys are then read again.
        let again = trim.keys.into_keys().next().filter(|_| versions < part.versions).map(EraseCursor::Key);
        let existing = if again.is_some() { 0 } else { part.existing };
        Ok(Revised { value: Erased { versions, existing, next: again.or(part.next) }, revision })
    }

    async fn erase_for_a_while(
        &self,
        caller: &Caller,
        mut erase: Erase,
        is_preview: bool,
    ) -> Result<Revised<Erased>> {
        if erase.from.is_none() {
            Box::pin(self.check_erasable(caller, erase.clone())).await?;
        }
        let began = Instant::now();
        let mut pacer = Pacer::new(&self.raft);
        let mut total: Option<Revised<Erased>> = None;
        loop {
            // Twice, because nothing makes up for the writes between two requests.
            let extra = 2 * pacer.written();
            let Revised { mut value, revision } =
                match Box::pin(self.erase_step(caller, &erase, extra, is_preview)).await {
                    Ok(step) => step,
                    // An error would say that nothing was changed. The next request meets it again.
                    Err(error) => break total.ok_or(error),
                };
            if value.next.is_some() && !is_preview {
                pacer.pause(&self.raft).await;
            }
            if let Some(Revised { value: earlier, .. }) = total {
                value.versions += earlier.versions;
                value.existing += earlier.existing;
            }
            if value.next.is_none() || began.elapsed() >= ERASE_TIME {
                break Ok(Revised { value, revision });
            }
            erase.from.clone_from(&value.next);
            total = Some(Revised { value, revision });
        }
    }
}

fn erase_command(erase: &Erase) -> Command {
    Command::History(HistoryCommand::Erase(erase.clone()))
}

/// Reads the retention of a namespace, or else of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetRetention(pub Option<NamespaceName>);

impl Query for GetRetention {
    type Output = RetentionRules;

    fn request(&self) -> AccessRequest<'_> {
        self.0.as_ref().map_or(AccessRequest::Monitor, AccessRequest::Namespace)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<RetentionRules> {
        self.0.iter().try_for_each(|namespace| state.check_namespace(namespace))?;
        Ok(state.view.retention(self.0.as_ref())?)
    }
}
