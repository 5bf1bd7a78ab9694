//! The process-level utilities that all crates of a Holdfast node share: exit codes, the log queue,
//! shutdown stages, scheduling, the pace of batches, secret files, certificates, TLS, socket options and seeded bugs for tests.
//!
//! Of the project's crates it depends only on `holdfast-text`, for reading text files.

pub mod awake;
pub mod batch_window;
pub mod document;
pub mod drain;
pub mod error;
pub mod exit;
pub mod keys;
pub mod log_queue;
pub mod pki;
pub mod plain_http;
mod reload;
pub mod scheduling;
pub mod seeded_bugs;
pub mod serving;
pub mod socket;
pub mod throttle;
pub mod tls;
pub mod version;
