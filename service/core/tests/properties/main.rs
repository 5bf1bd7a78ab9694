//! Properties of the state machine over random histories: it matches the naive model regardless of
//! batch boundaries, and its events satisfy the guarantees of the lock service.
//!
//! `HOLDFAST_PROPERTY_CASES` sets how many histories each property tries (default 120).

mod borders;
mod bounds;
mod cases;
mod comparison;
mod contract;
mod coverage;
mod crowds;
mod deadlines;
mod encoding;
mod hashes;
mod leftovers;
mod released;
mod replica;
mod restore;
mod seeded;
mod sights;
mod worlds;
