//! The retention of the config history, and erasing from it.

use std::time::Duration;

use holdfast_core::NamespaceName;
use holdfast_core::domain::{Command, Erase, Erased, HistoryCommand, Retention, RetentionRules, Success};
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

    /// Erases past values. If there are many, it returns early, with the position at which to continue.
    pub async fn erase(&self, caller: &Caller, mut erase: Erase) -> Result<Revised<Erased>> {
        let step = |erase: &Erase| Propose::new(Command::History(HistoryCommand::Erase(erase.clone())), None);
        let first = step(&erase);
        let audited = self.authorize(caller, AccessRequest::Write(&first.command)).await?;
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
