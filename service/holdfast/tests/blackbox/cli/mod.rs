//! The CLI: each command on a terminal and with machine-readable output, its errors, and its help.

mod ages;
mod config;
mod elections;
mod failures;
mod gossip_sim;
mod health;
mod manual;
mod resources;
