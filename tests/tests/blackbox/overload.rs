//! More than a node can take: it refuses early, says so, and keeps what it promised.

mod connections;
mod flood;
mod sessions;
mod shedding;
mod starvation;
