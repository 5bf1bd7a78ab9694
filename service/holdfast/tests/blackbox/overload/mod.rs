//! Overload: a node rejects work early, reports why, and keeps its guarantees.

mod connections;
mod expensive;
mod flood;
mod memory;
mod ordinary;
mod sessions;
mod shedding;
mod starvation;
