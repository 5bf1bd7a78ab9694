//! Sessions, what they own, and how they end.

pub(super) mod expire;
pub(super) mod session;
pub(super) mod session_claims;
pub(super) mod tombstone;
