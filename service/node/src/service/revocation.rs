//! Gives revocations and static tokens times that follow the order of their writes.
//!
//! The policy compares a credential's time of issue with that of a revocation, and the two may come from nodes whose clocks
//! differ. Like a hybrid logical clock, the leader therefore dates each record after the earlier ones of its subject.
//!
//! A time that an administrator chose is kept. The API has whole seconds, so such a time is the first millisecond of a second
//! in a token and the last one in a revocation. [`record_time_now_ms`] is neither.

use holdfast_core::access::{AccessChange, Kind, Policy, Record, Revocation, Spec};
use holdfast_core::domain::Command;

use crate::service::Service;

/// A revocation that lies further ahead was dated by a wrong clock.
const AHEAD_MS_MAX: u64 = 5_000;

/// Returns the Unix time for a token or a revocation whose request has none.
pub fn record_time_now_ms() -> u64 {
    let now_ms = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0);
    now_ms - now_ms % 1_000 + (now_ms % 1_000).clamp(1, 998)
}

const fn is_chosen(revocation: Revocation) -> bool {
    revocation.issued_until_ms % 1_000 == 999
}

/// Returns the time of a subject's revocation, unless it was set in the future on purpose.
fn revoked_until_ms(policy: &Policy, subject: &str, now_ms: u64) -> Option<u64> {
    let Spec::Revocation(revocation) = policy.get(Kind::Revocation, subject)?.record.spec else {
        return None;
    };
    Some(revocation.issued_until_ms).filter(|until_ms| !is_chosen(revocation) || *until_ms < now_ms)
}

impl Service {
    /// Returns the subjects whose revocation lies in the future although no administrator chose that, each with its Unix time in
    /// milliseconds.
    pub(crate) fn misdated_revocations(&self) -> Vec<(String, u64)> {
        let latest_ms = record_time_now_ms() + AHEAD_MS_MAX;
        let policy = self.policy();
        let misdated = policy.records(Kind::Revocation).filter_map(|stored| {
            let Spec::Revocation(revocation) = stored.record.spec else { return None };
            let is_misdated = !is_chosen(revocation) && latest_ms < revocation.issued_until_ms;
            is_misdated.then(|| (stored.record.name.clone(), revocation.issued_until_ms))
        });
        misdated.collect()
    }

    /// On the leader, dates the token or revocation that a command writes. The leader's policy has every acknowledged change.
    pub(super) fn date_record(&self, command: &mut Command) {
        let Command::Access(AccessChange::Put(Record { name, spec, .. })) = command else { return };
        // JWTs and certificates have no revision, so the best available clock must decide for them.
        let now_ms = record_time_now_ms().saturating_add_signed(self.raft.median_clock_offset_ms());
        let policy = self.policy();
        // The API has whole seconds, which would put a resumed token before a revocation of the same second.
        if let Spec::Token(token) = spec
            && let Some(Record { spec: Spec::SuspendedToken(suspended), .. }) =
                policy.token_record(&token.digest)
        {
            token.created_ms = suspended.created_ms;
            return;
        }
        match spec {
            Spec::Token(token) if token.created_ms % 1_000 != 0 => {
                let revoked = revoked_until_ms(&policy, token.subject.as_str(), now_ms);
                token.created_ms = token.created_ms.max(revoked.map_or(0, |until_ms| until_ms + 1));
            }
            Spec::Revocation(revocation) if !is_chosen(*revocation) => {
                let tokens = policy.records(Kind::Token).filter_map(|stored| {
                    let token = stored.record.spec.token()?;
                    (token.subject.as_str() == name).then_some(token.created_ms)
                });
                // Repeating a revocation corrects its date, but only if no clock is in doubt: an earlier date makes credentials valid.
                let is_wrong = |until_ms: u64| now_ms + AHEAD_MS_MAX < until_ms && self.raft.clocks_agree();
                let earlier = tokens
                    .chain(revoked_until_ms(&policy, name, now_ms).filter(|until_ms| !is_wrong(*until_ms)));
                revocation.issued_until_ms = earlier.fold(now_ms, u64::max);
                revocation.issued_until_ms += u64::from(is_chosen(*revocation));
            }
            Spec::Token(_)
            | Spec::SuspendedToken(_)
            | Spec::Revocation(_)
            | Spec::Role(_)
            | Spec::Binding(_)
            | Spec::Issuer(_)
            | Spec::Quota(_) => {}
        }
    }
}
