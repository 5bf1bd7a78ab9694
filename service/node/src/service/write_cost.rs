//! Charges a write for what it makes the members do, and refuses one that is too large, before it enters the log.

use holdfast_core::domain::{Command, WriteCost};
use holdfast_core::limits::WRITTEN_BYTES_MAX;

use crate::service::request::AccessRequest;
use crate::service::{Caller, Result, Service, ServiceError};

impl Service {
    /// Charges a write to the rates of its account.
    pub(super) async fn charge_write(&self, caller: &Caller, command: &Command) -> Result<()> {
        let bytes = match command.has_stored_cost() {
            true => Box::pin(self.stored_cost(caller, command)).await,
            false => Ok(command.sent_bytes()),
        };
        // A refused write counts too, so that repeating it is limited.
        let charged = bytes.as_ref().map_or_else(|_| command.sent_bytes(), |bytes| *bytes);
        caller.permit.charge_write(charged, || self.raft.class_of(command).frees).await?;
        bytes.map(drop)
    }

    /// Returns the bytes to charge for a write whose cost depends on the state.
    async fn stored_cost(&self, caller: &Caller, command: &Command) -> Result<usize> {
        let requester = caller.requester();
        // On a state that lags, the values to copy could be missing, and cost nothing.
        if requester.is_enforced {
            self.catch_up(caller).await?;
            self.decide(requester, &AccessRequest::Write(command))??;
        }
        let mut cost = self.checked_cost(caller, command).await;
        if !requester.is_enforced
            && matches!(cost, Err(ServiceError::TooLarge(_) | ServiceError::Rejected(_)))
        {
            self.catch_up(caller).await?;
            cost = self.checked_cost(caller, command).await;
        }
        Ok(usize::try_from(cost?.charged_bytes()).unwrap_or(usize::MAX))
    }

    async fn checked_cost(&self, caller: &Caller, command: &Command) -> Result<WriteCost> {
        let cost = if command.has_long_apply() {
            let raft = self.raft.clone();
            let command = command.clone();
            let cost = caller.permit.scan(move || raft.read(|view| view.write_cost(&command))).await;
            caller.permit.end_scan();
            cost???
        } else {
            self.raft.read(|view| view.write_cost(command))??
        };
        if cost.written > WRITTEN_BYTES_MAX {
            return Err(ServiceError::TooLarge(format!(
                "the request would write {} bytes of keys and values, and the limit is {WRITTEN_BYTES_MAX}; \
                 change fewer keys at a time; nothing was changed",
                cost.written
            )));
        }
        Ok(cost)
    }
}
