//! The library behind Holdfast's black-box tests and load generator.
//!
//! * [`history`] is pure. It holds recorded histories of client operations and the checkers that accept or
//!   reject them: linearizability of every key and lock, and the lock contract L1–L8 and L10.
//! * [`harness`] starts real `holdfast` processes, injects faults, drives them over HTTP and records their
//!   responses.
//! * [`load`] runs a workload from a Kubernetes pod; it is the program `holdfast-load`.
//!
//! The checkers are tested too: `histories/bad` holds recordings that must each be rejected for a named reason.

pub mod harness;
pub mod history;
pub mod load;
