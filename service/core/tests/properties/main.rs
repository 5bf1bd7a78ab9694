//! Properties of the state machine over random histories: it matches the naive model regardless of
//! batch boundaries, and its events satisfy the guarantees of the lock service.
//!
//! `HOLDFAST_PROPERTY_CASES` sets how many histories each property tries (default 20, and 240 in the soak).

mod authorize;
mod batching;
mod bounds;
mod cases;
mod comparison;
mod contention;
mod contract;
mod coverage;
mod deadlines;
mod deleted_rows;
mod encoding;
mod etcd;
mod event_log;
mod every_command;
mod exhaustive;
mod hashes;
mod isolation;
mod layouts;
mod prefixes;
mod released;
mod replica;
mod restore;
mod seeded;
mod trees;
mod views;
