//! Backups: taken under load, verified, and restored into clusters that reuse no revision or token.
//!
//! [`writers`] keeps a cluster busy and records the acknowledged writes; [`restored`] starts a cluster from a backup.

mod access;
mod bucket;
mod errors;
mod interruptions;
mod restore;
mod restored;
mod s3_server;
mod writers;
