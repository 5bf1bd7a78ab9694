//! The static tokens that clients present to this node, so that it can announce their expiry.

use std::collections::BTreeMap;

use holdfast_core::access::{Policy, TokenDigest};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;

use crate::{Authenticator, millis, now_ms};

/// The time before the expiry of a credential from which a node warns. For a certificate, it is at most a quarter of its lifetime.
pub const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(14 * 24);
/// How long an expired token counts after it was refused: a daily job keeps it in the list.
const REFUSED_MS: u64 = 25 * 3_600_000;
/// The tokens that a warning names.
const NAMED_MAX: usize = 5;

/// The Unix time in milliseconds at which each token was last presented since this process started.
#[derive(Default)]
pub(crate) struct TokensInUse(Mutex<BTreeMap<TokenDigest, u64>>);

impl TokensInUse {
    pub(crate) fn note(&self, policy: &Policy, digest: TokenDigest, now_ms: u64) {
        if policy.token(&digest).is_some() {
            self.0.lock().insert(digest, now_ms);
        }
    }

    /// Returns their expiry times and IDs, the earliest first. It forgets those that were deleted, or have expired unmissed.
    fn by_expiry(&self, policy: &Policy, now_ms: u64) -> Vec<(u64, String)> {
        let mut found = Vec::new();
        self.0.lock().retain(|digest, presented_ms| {
            let Some(record) = policy.token_record(digest) else { return false };
            let Some(expires_ms) = record.spec.token().and_then(|token| token.expires_ms) else {
                return false;
            };
            let is_missed = expires_ms <= *presented_ms && now_ms < *presented_ms + REFUSED_MS;
            let is_in_use = now_ms < expires_ms || is_missed;
            found.extend(is_in_use.then(|| (expires_ms, record.name.clone())));
            is_in_use
        });
        found.sort();
        found
    }
}

impl Authenticator {
    /// Returns the Unix time in seconds at which the first static token in use expires.
    pub fn first_token_expiry(&self) -> Option<u64> {
        self.tokens_in_use
            .by_expiry(&self.raft.policy(), now_ms())
            .first()
            .map(|(expires_ms, _)| expires_ms / 1_000)
    }

    /// Returns a warning if static tokens in use expire soon, or have expired.
    pub fn describe_expiring_tokens(&self) -> Option<String> {
        let now_ms = now_ms();
        let mut tokens = self.tokens_in_use.by_expiry(&self.raft.policy(), now_ms);
        tokens.retain(|(expires_ms, _)| *expires_ms < now_ms + millis(EXPIRY_NOTICE.unsigned_abs()));
        let describe = |(expires_ms, id): &(u64, String)| {
            let time = Timestamp::from_millisecond(expires_ms.cast_signed()).unwrap_or(Timestamp::MAX);
            format!("{id} {} at {time:.0}", if *expires_ms <= now_ms { "expired" } else { "expires" })
        };
        let mut named = Vec::from_iter(tokens.iter().take(NAMED_MAX).map(describe));
        named.extend((NAMED_MAX < tokens.len()).then(|| format!("and {} more", tokens.len() - NAMED_MAX)));
        (!named.is_empty()).then(|| {
            format!(
                "has clients whose static tokens end: {}; give them new ones from `holdfast access token create`, and delete the old",
                named.join(", ")
            )
        })
    }
}
