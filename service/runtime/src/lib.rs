//! What every layer of a Holdfast process shares: exit codes, the log queue, shutdown stages, secrets in files and listening
//! sockets. It depends on no other crate of the project.

pub mod drain;
pub mod exit;
pub mod keys;
pub mod log_queue;
pub mod seeded_bugs;
pub mod socket;
