//! Authorization where other systems have got it wrong: transactions, sessions, watches, waits and forwarding.

pub(super) mod fixture;
mod keys;
mod lifecycle;
mod sessions;
mod watches;
