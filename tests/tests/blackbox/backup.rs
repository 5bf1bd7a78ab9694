//! Backups: taken under load, checked, and restored into clusters that repeat nothing.
//!
//! [`writers`] keep a cluster busy and remember what was acknowledged; [`restored`] is a cluster that begins with a backup.

mod errors;
mod interruptions;
mod restore;
mod restored;
mod writers;
