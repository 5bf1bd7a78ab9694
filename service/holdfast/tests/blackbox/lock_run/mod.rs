//! `holdfast lock run` and `holdfast elect run`: a command runs while the lock is held, and never longer.
//!
//! [`program`] runs the CLI as a user does. [`lease_loss`] measures its main guarantee: the command is dead before the
//! service grants the lock to the next claim, whatever happens to the process, the cluster or the network.

mod command;
mod descendants;
mod election;
mod exit_codes;
mod grants;
mod lease_loss;
mod process_watch;
mod program;
mod proxy;
mod queue;
mod signals;
mod terminal;
