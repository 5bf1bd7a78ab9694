//! The retention of the config history, and erasing from it.

use std::time::Duration;

use holdfast_core::NamespaceName;
use holdfast_core::domain::{Command, Erase, Erased, HistoryCommand, Retention, RetentionRules, Success};
use holdfast_core::{Revision, domain::ReplayKey};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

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

    /// Marks a prefix as secret, or removes the mark.
    pub async fn mark_secret(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        prefix: String,
        is_secret: bool,
        replay: Option<ReplayKey>,
    ) -> Result<Revision> {
        let command = Command::History(HistoryCommand::MarkSecret { namespace, prefix, is_secret });
        Ok(self.write(caller, Propose::new(command, replay)).await?.revision)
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
    pub async fn erase(&self, caller: &Caller, mut erase: Erase) -> Result<Revised<Erased>> {
        let step = |erase: &Erase| Propose::new(Command::History(HistoryCommand::Erase(erase.clone())), None);
        let first = step(&erase);
        let audited = self.authorize(caller, AccessRequest::Write(&first.command)).await?;
        if erase.from.is_none()
            && let Err(error) = Box::pin(self.check_erasable(caller, erase.clone())).await
        {
            return audited.finish(Err(error));
        }
        let (began, mut total) = (Instant::now(), None::<Revised<Erased>>);
        let result = loop {
            let (mut value, revision) = match self.write_on_leader(caller, &step(&erase)).await {
                Ok(Revised { value: Success::Erased(value), revision }) => (value, revision),
                Ok(other) => break Err(ServiceError::unexpected(&other.value)),
                // An error would say that nothing was changed. The next request meets it again.
                Err(error) => break total.ok_or(error),
            };
            if let Some(Revised { value: earlier, .. }) = total {
                value.versions += earlier.versions;
                value.existing += earlier.existing;
            }
            if value.next.is_none() || ERASE_TIME <= began.elapsed() {
                break Ok(Revised { value, revision });
            }
            erase.from.clone_from(&value.next);
            total = Some(Revised { value, revision });
        };
        audited.finish(result)
    }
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

/// Lists the secret prefixes of a namespace that apply to a key that the reader may read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListSecretPrefixes(pub NamespaceName);

impl Query for ListSecretPrefixes {
    type Output = Vec<String>;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Namespace(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Vec<String>> {
        state.check_namespace(&self.0)?;
        let is_shown = |prefix: &String| {
            state
                .restricted_reader()
                .is_none_or(|(policy, reader)| policy.may_read_under(reader, &self.0, prefix))
        };
        Ok(state.view.secret_prefixes(&self.0)?.into_iter().filter(is_shown).collect())
    }
}
