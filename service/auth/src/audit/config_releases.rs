//! The lines that name a release.

use std::fmt::Display;

use holdfast_core::Revision;

use super::{Audit, AuditLevel, Entry, Event};
use crate::Authenticated;

impl Audit {
    /// Logs a request on a release that has succeeded.
    pub fn record_release(&self, event: &Event<'_>, release: String, revision: Revision) {
        self.push_release(self.entry(event, None, "ok"), release, revision);
    }

    /// Logs that the leader has completed a rollout, or has withdrawn its release for a reason.
    pub fn record_rollout_end(
        &self,
        resource: &(dyn Display + Sync),
        release: String,
        revision: Revision,
        reason: Option<String>,
    ) {
        let action = if reason.is_some() { "withdraw-release" } else { "complete-rollout" };
        let event = Event { caller: &Authenticated::anonymous(), request_id: None, action, resource };
        let entry = Entry { subject: "leader".to_owned(), reason, ..self.entry(&event, None, "ok") };
        self.push_release(entry, release, revision);
    }

    fn push_release(&self, entry: Entry, release: String, revision: Revision) {
        if self.logs(AuditLevel::Admin) {
            drop(self.queue.push_admin(&Entry {
                release: Some(release),
                revision: Some(revision.as_u64()),
                ..entry
            }));
        }
    }
}
