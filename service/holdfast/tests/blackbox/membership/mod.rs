//! Membership changes: a cluster grows, shrinks, loses and replaces nodes without disrupting its clients.
//!
//! [`admin`] makes the changes and retries lost requests, as an operator does. [`probe`] writes continuously and checks
//! the gaps. [`monitor`] checks that no two changes overlap.

mod addresses;
mod admin;
mod joint_consensus;
mod latency;
mod log_regression;
mod monitor;
mod moved;
mod observer;
mod probe;
mod quorum_loss;
mod races;
mod removed;
mod scaling;
mod transfer_target;
mod wiped;
