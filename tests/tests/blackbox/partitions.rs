//! Networks that fail in part: real nodes on hosts of their own, some of which do not hear each other.
//!
//! ```text
//!   clients ─▶ every node ─▶ history ─▶ one order of all answers? the lock contract kept?      scene
//!   writes, one through each node in turn ─▶ for how long was none acknowledged?               pulse
//!   nodes   ─▶ a switch that loses what one of them sends to another
//! ```
//!
//! The clients reach every node at any time: what they get from those that are cut off is a part of the history. All of it is
//! skipped, and says so, where there can be no such networks.

mod holder;
mod one_address;
mod one_way;
mod partial;
mod probe;
mod scenario;
