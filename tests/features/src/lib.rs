//! Enables the features that only tests, the benchmark and the simulation ask for. `cargo build`, `cargo test` and `--workspace`
//! then share one build of every crate. This package is empty because every change of the server rebuilds it.
