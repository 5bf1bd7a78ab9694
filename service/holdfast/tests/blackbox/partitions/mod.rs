//! Network partitions between real nodes, each on its own host.
//!
//! ```text
//!   clients ─▶ every node ─▶ history ─▶ linearizability and contract checkers      scenario
//!   writes through each node in turn ─▶ gaps between acknowledgements              probe
//!   nodes   ─▶ a switch that drops the packets from one node to another
//! ```
//!
//! The clients always reach every node, so the responses of partitioned nodes are part of the history.

mod holder;
mod one_address;
mod probe;
mod scenario;
