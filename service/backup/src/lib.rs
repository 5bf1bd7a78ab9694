//! Encrypts backups, and stores them in S3. This crate does not interpret their contents.
//!
//! | Module | Job |
//! |---|---|
//! | `encryption` | age keys, and streaming encryption and decryption. |
//! | `checksum` | The size and SHA-256 of a backup as it is stored. |
//! | `location` | `s3://` URLs, the names of backups, and the retention rule. Pure. |
//! | `client` | Builds the S3 client from the `AWS_*` variables. |
//! | `requests` | Makes the completion of an upload conditional, and gives its parts more time. |
//! | `store` | Reads, lists and prunes backups. |
//! | `upload` | Writes a backup, and reads it back. |
//! | `backlog` | Keeps the bytes that wait for a slow store. |
//! | `error` | Turns the client's errors into messages without credentials. |

mod backlog;
mod checksum;
mod client;
mod encryption;
mod error;
mod location;
mod requests;
mod store;
mod upload;
#[cfg(test)]
mod upload_test;

pub use checksum::{Checksum, ChecksumReader};
pub use encryption::{Encoder, Identities, Recipients};
pub use error::{STORE_REJECTED, STORE_UNREACHABLE};
pub use location::{BackupName, Location};
pub use store::{Store, StoredBackup};
pub use upload::Upload;
