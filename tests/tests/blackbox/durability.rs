//! Kills, restarts, catching up and handing over: nothing acknowledged is lost.
//!
//! [`load`] keeps a cluster busy and remembers what was acknowledged; [`ack_log`] looks for all of it on every node.

mod ack_log;
mod catch_up;
mod confined;
mod kills;
mod leader_transfer;
mod load;
mod process;
mod readiness;
