//! Flags, configuration, data directories, addresses and unsafe membership changes that a node rejects.

mod directories;
mod flags;
mod membership;
mod process;
