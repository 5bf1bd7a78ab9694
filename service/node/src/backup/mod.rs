//! Backups: all that a cluster keeps, at one moment, in one file that every later version reads.
//!
//! ```text
//!   GET /v1/cluster/snapshot ── Packer ──▶ bytes ──▶ Unpacker ── holdfast backup, holdfast backup verify
//!                                                       └─────── restore ──▶ the data directory of a new cluster
//! ```
//!
//! A backup holds the rows of the state and not the files of its database, so it does not depend on how that stores them.
//! Nothing of it is believed unread: whoever takes a backup checks every byte, and a restore does so before it changes
//! anything.

mod format;
#[cfg(test)]
mod format_test;
mod pack;
mod restore;
#[cfg(test)]
mod restore_test;
mod unpack;

pub use format::{FORMAT, Manifest, hex};
pub use pack::Packer;
pub use restore::{Request, Restoration, RestoreError, Stage, restore};
pub use unpack::{Fault, Piece, Summary, Unpacker, read};
