//! The way of an entry: its proposal, the log, the messages to followers, and the read index.

pub(crate) mod append_order;
pub(crate) mod append_window;
pub(crate) mod commit_notice;
pub(crate) mod forward;
pub(crate) mod log_clock;
pub(crate) mod log_store;
pub(crate) mod network;
pub(crate) mod pacing;
pub(crate) mod peers;
#[cfg(test)]
mod peers_test;
pub(crate) mod proposer;
pub(crate) mod read_index;
pub(crate) mod retention;
mod revision_rate;
