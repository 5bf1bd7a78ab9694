//! Simulates whole clusters of [`Gossip`](crate::Gossip) in one thread, to measure
//! dissemination and failure detection.
//!
//! The state machines are the production ones. Clock, network and randomness are simulated, so a
//! seed gives the same run everywhere and an hour takes seconds.

mod health;
mod network;
mod spread;

pub use health::{HealthCase, HealthReport, observe};
pub use network::{Happening, Network, node};
pub use spread::{Change, Mode, Spread, SpreadCase, rounds_at_best, spread};
