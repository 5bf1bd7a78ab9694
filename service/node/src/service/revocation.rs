//! Gives revocations and static tokens times that follow the order of their writes.
//!
//! The policy compares a credential's time of issue with that of a revocation, and the two may come from nodes whose clocks
//! differ. Like a hybrid logical clock, each record is therefore dated after those of its subject with an earlier revision.

use holdfast_core::access::{Kind, Policy, Record, Revocation, Spec};

/// Whether an administrator chose this time. A chosen time is the end of a second, and [`date`] never sets one.
const fn is_chosen(revocation: Revocation) -> bool {
    revocation.issued_until_ms % 1_000 == 999
}

/// Corrects the time of a token or revocation that has this node's current time. `offset_ms` is how far the other nodes'
/// clocks are ahead.
pub(super) fn date(record: &mut Record, policy: &Policy, offset_ms: i64) {
    match &mut record.spec {
        Spec::Token(token) => {
            let revoked = revoked_until_ms(policy, token.subject.as_str(), token.created_ms);
            token.created_ms = token.created_ms.max(revoked.map_or(0, |until_ms| until_ms + 1));
        }
        Spec::Revocation(revocation) => {
            // JWTs and certificates have no revision, so the best available clock must decide for them.
            let now_ms = revocation.issued_until_ms.saturating_add_signed(offset_ms);
            let tokens = policy.records(Kind::Token).filter_map(|stored| {
                let Spec::Token(token) = &stored.record.spec else { return None };
                (token.subject.as_str() == record.name).then_some(token.created_ms)
            });
            let earlier = tokens.chain(revoked_until_ms(policy, &record.name, now_ms));
            revocation.issued_until_ms = earlier.fold(now_ms, u64::max);
            revocation.issued_until_ms += u64::from(is_chosen(*revocation));
        }
        Spec::Role(_) | Spec::Binding(_) | Spec::Issuer(_) | Spec::Quota(_) => {}
    }
}

/// Returns the time of a subject's revocation, unless it was set in the future on purpose.
fn revoked_until_ms(policy: &Policy, subject: &str, now_ms: u64) -> Option<u64> {
    let Spec::Revocation(revocation) = policy.get(Kind::Revocation, subject)?.record.spec else {
        return None;
    };
    Some(revocation.issued_until_ms).filter(|until_ms| !is_chosen(revocation) || *until_ms < now_ms)
}
