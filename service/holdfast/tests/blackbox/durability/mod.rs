//! Kills, restarts, catch-up and leader transfers lose no acknowledged operation.
//!
//! [`load`] keeps a cluster busy and records the acknowledgements; [`ack_log`] verifies them on every node.

mod ack_log;
mod catch_up;
mod confined;
mod kills;
mod leader_transfer;
mod load;
mod process;
mod readiness;
mod silent_leader;
