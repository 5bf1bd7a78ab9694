//! The line for a change of the encryption key. The key files ask for it, so it has no request.

use holdfast_core::domain::KeyFingerprint;

use super::{Audit, AuditLevel, Entry, Event};
use crate::Authenticated;

impl Audit {
    pub fn record_key_change(&self, previous: Option<KeyFingerprint>, key: KeyFingerprint) {
        if !self.logs(AuditLevel::Admin) {
            return;
        }
        let resource = format!("encryption-keys/{key}");
        let caller = Authenticated::anonymous();
        let event =
            Event { caller: &caller, request_id: None, action: "set-encryption-key", resource: &resource };
        let replaced = previous.map_or_else(|| "plaintext".to_owned(), |previous| previous.to_string());
        let reason = Some(format!("it replaces {replaced}"));
        drop(self.queue.push_admin(&Entry {
            subject: "leader".to_owned(),
            reason,
            ..self.entry(&event, None, "ok")
        }));
    }
}
