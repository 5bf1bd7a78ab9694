//! The life of a cluster: it grows, shrinks, loses nodes and gets others, while clients work and notice nothing.
//!
//! [`admin`] gives membership steps as an operator does whose requests may get lost; [`probe`] writes all the time and judges
//! the gaps; [`monitor`] watches that no two changes are under way.

mod addresses;
mod admin;
mod joint_consensus;
mod latency;
mod log_regression;
mod monitor;
mod moved;
mod observer;
mod one_way_partition;
mod probe;
mod quorum_loss;
mod races;
mod removed;
mod scaling;
mod transfer_target;
mod wiped;
